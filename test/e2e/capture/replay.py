"""Who applies the events of a table, one after the other, holds what the table holds: random statements, in transactions
with savepoints, against a consumer that believes what it is told."""

import random

import psycopg
import pytest

from harness import seeds

COLUMNS = "id int, place int NOT NULL, name text, deleted_at int"
PARTITIONED = f"""
    CREATE TABLE item ({COLUMNS}, PRIMARY KEY (id, place)) PARTITION BY RANGE (place);
    CREATE TABLE item_low PARTITION OF item FOR VALUES FROM (0) TO (3);
    CREATE TABLE item_middle (name text, gone int, place int NOT NULL, deleted_at int, id int NOT NULL);
    ALTER TABLE item_middle DROP COLUMN gone;
    ALTER TABLE item ATTACH PARTITION item_middle FOR VALUES FROM (3) TO (6);
    CREATE TABLE item_rest PARTITION OF item DEFAULT"""
PLAIN = f"CREATE TABLE item ({COLUMNS}, PRIMARY KEY (id))"
# What makes the table, its rule, and which rows a consumer is to know.
TABLES = {
    "soft deletes": (PLAIN, "{}", "deleted_at IS NULL"),
    "partitions": (PARTITIONED, '{"soft_delete": null}', "true"),
    "condition": (PLAIN, '{"condition": "place < 5 AND deleted_at IS NULL", "on_failure": "record"}',
                  "place < 5 AND deleted_at IS NULL"),
}


def statement(chance, key):
    """`key`: the columns of the primary key."""
    row, place, name = chance.randrange(12), chance.randrange(8), chance.choice(["'a'", "'b'", "NULL"])
    some = chance.choice([f"id = {row}", f"id < {row}", f"place = {place}", f"id % 3 = {row % 3}"])
    return chance.choice([
        f"INSERT INTO item VALUES ({row}, {place}, {name})",
        f"INSERT INTO item SELECT i, {place}, {name} FROM generate_series({row}, {row + 3}) AS i ON CONFLICT DO NOTHING",
        f"""INSERT INTO item VALUES ({row}, {place}, {name})
            ON CONFLICT ({key}) DO UPDATE SET name = excluded.name, deleted_at = NULL""",
        f"UPDATE item SET name = {name} WHERE {some}",
        f"UPDATE item SET place = {place}, name = name || 'x' WHERE {some}",
        f"UPDATE item SET deleted_at = {chance.choice(['1', '2', 'NULL'])} WHERE {some}",
        f"UPDATE item SET id = id + 20 WHERE id = {row}",
        f"DELETE FROM item WHERE {some}",
        f"""MERGE INTO item USING generate_series({row}, {row + 3}) AS i ON id = i WHEN MATCHED AND place > 3 THEN DELETE
            WHEN MATCHED THEN UPDATE SET name = {name} WHEN NOT MATCHED THEN INSERT VALUES (i, {place}, 'merged')""",
        f"""WITH taken AS (DELETE FROM item WHERE id = {row} RETURNING *)
            INSERT INTO item SELECT id + 40, place, name, deleted_at FROM taken ON CONFLICT DO NOTHING""",
        "TRUNCATE item" if chance.random() < 0.2 else "UPDATE item SET name = name",
    ])


def change(session, chance, key):
    """A transaction of a few statements, some of them taken back."""
    with session.transaction(force_rollback=chance.random() < 0.1):
        for _ in range(chance.randrange(1, 6)):
            try:
                with session.transaction(force_rollback=chance.random() < 0.2):
                    session.execute(statement(chance, key))
            except (psycopg.errors.IntegrityError, psycopg.errors.CardinalityViolation):
                pass


class Consumer:
    def __init__(self, key):
        self.key = key.split(", ")
        self.rows = {}

    def read(self, event_type, payload):
        data, previous = payload["data"], payload["previous_attributes"]
        if event_type == "item.truncated":
            self.rows.clear()
            return
        before = {**data, **previous}
        known = self.rows.pop(self._key(before), None)
        if event_type == "item.created":
            assert known is None or known["deleted_at"], f"{data} is there already"
        else:
            assert known == before, f"{event_type} of {before}, but it was {known}"
        if event_type != "item.deleted" or previous:    # a soft delete has changed the row
            self.rows[self._key(data)] = data

    def _key(self, row):
        return tuple(row[column] for column in self.key)


def sort(rows):
    return sorted(rows, key=lambda row: str(sorted(row.items())))


@pytest.mark.core
def test_events_applied_one_after_the_other_give_the_table(make_server, note):
    seed = seeds.chosen()
    chance = random.Random(seed)
    pg = make_server(outbox_relay__databases="none").start()
    last = events = 0
    with pg.connect() as session:
        session.execute("CREATE EXTENSION outbox_relay")
        for kind, (create, rule, known) in 4 * list(TABLES.items()):
            session.execute(f"DROP TABLE IF EXISTS item; {create}; SELECT outbox.track('item', '{rule}')")
            key = "id, place" if kind == "partitions" else "id"
            consumer = Consumer(key)
            for _ in range(25):
                change(session, chance, key)
                news = session.execute("SELECT id, event_type, payload FROM outbox.event WHERE id > %s ORDER BY id", (last,))
                for last, *event in news:
                    consumer.read(*event)
                    events += 1
                rows = [row for row, in session.execute(f"SELECT to_json(item) FROM item WHERE {known}")]
                held = [row for row in consumer.rows.values() if kind != "soft deletes" or row["deleted_at"] is None]
                assert sort(rows) == sort(held), f"{kind}, seed {seed}"
    note(f"{events} events, seed {seed}")
    assert events > 300
