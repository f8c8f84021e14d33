"""Statements that change rows again before their triggers have fired. sql/capture_row_order.sql has the single cases."""

import json
import random

import pytest

from harness import seeds

# Every write gives its row a new version. meddle() runs a random statement, which may call it again.
MEDDLING = """
    CREATE SEQUENCE version;
    CREATE TABLE owner (id int PRIMARY KEY);
    CREATE TABLE item (id int PRIMARY KEY, version bigint DEFAULT nextval('version'),
                       owner int REFERENCES owner ON DELETE CASCADE ON UPDATE SET NULL);
    CREATE TABLE staging ();

    CREATE FUNCTION meddle(chance float8) RETURNS int LANGUAGE plpgsql AS $$
    DECLARE
        depth CONSTANT int := current_setting('test.depth');
        key CONSTANT int := floor(random() * 6);
        statements CONSTANT text[] := ARRAY[
            'INSERT INTO item (id, owner) VALUES ($1, (SELECT max(id) FROM owner)), ($1 + 1, NULL)
             ON CONFLICT DO NOTHING RETURNING meddle(0.5)',
            'INSERT INTO item (id) VALUES ($1) ON CONFLICT (id) DO UPDATE SET version = DEFAULT RETURNING meddle(0.5)',
            'UPDATE item SET version = DEFAULT WHERE id IN ($1, $1 + 2) RETURNING meddle(0.5)',
            'UPDATE item SET version = version WHERE id = $1 RETURNING meddle(0.5)',
            'DELETE FROM item WHERE id IN ($1, $1 + 3) RETURNING meddle(0.5)',
            'WITH gone AS (DELETE FROM item WHERE id = $1 RETURNING id)
             INSERT INTO item (id) SELECT id FROM gone RETURNING meddle(0.5)',
            'WITH added AS (INSERT INTO item (id) VALUES ($1) RETURNING id) SELECT meddle(1) + meddle(1) FROM added',
            'INSERT INTO owner VALUES ($1) ON CONFLICT DO NOTHING',
            'DELETE FROM owner RETURNING meddle(0.5)',
            'UPDATE owner SET id = id + 10',
            'TRUNCATE staging'];
    BEGIN
        IF depth < 4 AND random() < chance THEN
            PERFORM set_config('test.depth', (depth + 1)::text, false);
            EXECUTE statements[1 + floor(random() * cardinality(statements))] USING key;
            PERFORM set_config('test.depth', depth::text, false);
            PERFORM 1 / (random() * 10)::int;       -- now and then, all of it is rolled back
        END IF;
        RETURN 0;
    EXCEPTION WHEN unique_violation OR foreign_key_violation OR cardinality_violation OR triggered_data_change_violation
                   OR division_by_zero THEN
        RETURN 0;
    END $$;

    CREATE FUNCTION meddling() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM meddle(0.15); RETURN coalesce(NEW, OLD); END';
    CREATE TRIGGER early BEFORE INSERT OR UPDATE OR DELETE ON item FOR EACH ROW EXECUTE FUNCTION meddling();
    CREATE TRIGGER late AFTER INSERT OR UPDATE OR DELETE ON item FOR EACH ROW EXECUTE FUNCTION meddling();
    CREATE TRIGGER last AFTER INSERT OR UPDATE OR DELETE ON item EXECUTE FUNCTION meddling();
    CREATE TRIGGER late AFTER UPDATE OR DELETE ON owner FOR EACH ROW EXECUTE FUNCTION meddling();
"""


def replay(events):
    """The rows that a consumer ends up with. Each event must continue from the state that it has."""
    rows = {}
    for event_type, payload in events:
        data = payload["data"]
        if event_type != "item.created":
            before = data | payload["previous_attributes"]
            assert rows.pop(before["id"], None) == before, (event_type, payload)
        if event_type != "item.deleted":
            assert rows.setdefault(data["id"], data) is data, (event_type, payload)
    return rows


@pytest.mark.parametrize("rule", [{}, {"serialize": "commit"}], ids=["immediately", "at commit"])
@pytest.mark.core("immediately")
def test_each_event_continues_from_the_previous_one_of_its_row(brokerless, rule):
    pg = brokerless
    pg.execute(MEDDLING)
    pg.execute("SELECT outbox.track('item', %s)", (json.dumps(rule),))
    with pg.connect() as session:
        session.execute("SET test.depth = 0; SET synchronous_commit = off")
        session.execute("SELECT setseed(%s)", (random.Random(seeds.chosen()).random(),))
        for _ in range(200):
            session.execute("SELECT meddle(1) FROM generate_series(1, 5)")
    events = pg.execute("SELECT event_type, payload FROM outbox.event ORDER BY id")
    assert len(events) > 500
    assert replay(events) == dict(pg.execute("SELECT id, to_json(item) FROM item"))


def test_a_statement_that_changes_more_rows_twice_than_memory_holds_keeps_their_order(brokerless):
    pg = brokerless
    pg.execute("""CREATE TABLE item (id int PRIMARY KEY, version int, body text); SELECT outbox.track('item');
                  CREATE FUNCTION change_all() RETURNS void LANGUAGE sql AS 'UPDATE item SET version = 2';
                  WITH added AS (INSERT INTO item SELECT n, 1, repeat('x', 1000) FROM generate_series(1, 10000) AS n RETURNING id)
                  SELECT change_all() FROM added HAVING count(*) > 0""")
    assert pg.execute("""SELECT types, count(*)
                           FROM (SELECT array_agg(event_type ORDER BY id) AS types FROM outbox.event GROUP BY entity_id) AS rows
                          GROUP BY types""") == [(["item.created", "item.updated"], 10000)]
