"""A migration replaces an excluded or masked column with a new one of the same name."""

import json
from collections.abc import Callable

import pytest

from harness.postgres import Postgres

HIDING = {"exclude": ["salary"], "mask": {"email": "redact", "phone": "null", "Tax ID": "sha256"}}
HIDDEN = ["salary", "email", "phone", '"Tax ID"']
COLUMNS = "id int PRIMARY KEY, name text, " + ", ".join(f"{column} text" for column in HIDDEN)
MIGRATIONS = {
    "one statement": ["ALTER TABLE people DROP {c}, ADD {c} varchar"],
    "one transaction": ["ALTER TABLE people DROP {c}; ALTER TABLE people ADD {c} varchar; UPDATE people SET {c} = 'secret'"],
    "two transactions": ["ALTER TABLE people DROP {c}", "ALTER TABLE people ADD {c} varchar"],
    "add, drop, rename": ["ALTER TABLE people ADD fresh text", "ALTER TABLE people DROP {c}",
                          "ALTER TABLE people RENAME fresh TO {c}"],
    "rename, add, drop": ["ALTER TABLE people RENAME {c} TO was", "ALTER TABLE people ADD {c} text", "ALTER TABLE people DROP was"],
}


@pytest.fixture
def pg(start_installed: Callable[..., Postgres]) -> Postgres:
    server = start_installed(outbox_relay__databases="none", outbox_relay__mask_salt="pepper")
    server.execute("CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app")
    return server


def migrate(pg: Postgres, *transactions: str) -> list[str]:
    """Runs each in a new session of the tables' owner, who has no privilege on the extension. Returns the warnings."""
    found: list[str] = []
    for sql in transactions:
        with pg.connect(user="app") as session:
            session.add_notice_handler(lambda notice: notice.severity == "WARNING" and found.append(notice.message_primary))
            session.execute(sql)
    return found


def track(pg: Postgres, rule: dict[str, object], table: str = "people") -> None:
    pg.execute("SELECT outbox.track(%s, %s)", (table, json.dumps(rule)))


def next_data(pg: Postgres, dbname: str = "postgres") -> dict[str, object]:
    """Inserts a row with secrets, and returns what its event shows of them."""
    pg.execute(f"INSERT INTO people (id, {', '.join(HIDDEN)}) SELECT count(*), 'secret', 'secret', 'secret', 'secret' FROM people",
               dbname=dbname)
    return pg.value("SELECT (payload -> 'data')::jsonb - 'id' FROM outbox.event ORDER BY id DESC LIMIT 1", dbname=dbname)


@pytest.mark.parametrize("tracked", ["table", "partitioned table", "partition"])
@pytest.mark.core("table")
def test_a_replaced_column_stays_hidden(pg: Postgres, tracked: str) -> None:
    partitions = " PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF people DEFAULT"
    migrate(pg, f"CREATE TABLE people ({COLUMNS})" + ("" if tracked == "table" else partitions))
    track(pg, HIDING, "rest" if tracked == "partition" else "people")
    before = next_data(pg)
    for name, steps in MIGRATIONS.items():
        for column in HIDDEN:
            warnings = migrate(pg, *(step.format(c=column) for step in steps))
            assert [text for text in warnings if '"fresh"' not in text] == [], (name, column)
            assert next_data(pg) == before, (name, column)
    assert pg.value("SELECT count(*) FROM outbox.event WHERE payload::text ~ 'secret'") == 0


@pytest.mark.core
def test_a_name_stays_hidden_across_a_change_of_the_rule_and_a_dump(pg: Postgres) -> None:
    migrate(pg, f"CREATE TABLE people ({COLUMNS})")
    track(pg, HIDING)
    before = next_data(pg)
    migrate(pg, "ALTER TABLE people DROP salary, DROP email")
    pg.execute("""SELECT outbox.alter_rule('people', '{"entity": "person"}')""")
    pg.execute("CREATE DATABASE copy")
    pg.run_client("pg_dump", "--file", pg.directory / "dump.sql")
    pg.psql("-f", pg.directory / "dump.sql", dbname="copy")
    pg.execute("ALTER TABLE people ADD salary text, ADD email text", dbname="copy")
    assert next_data(pg, "copy") == before


def test_a_column_that_its_owner_has_published_since_is_not_hidden_again(pg: Postgres) -> None:
    replace = [step.format(c="salary") for step in MIGRATIONS["two transactions"]]
    migrate(pg, f"CREATE TABLE people ({COLUMNS})")
    track(pg, HIDING)
    migrate(pg, *replace)
    assert "salary" not in next_data(pg)
    pg.execute("""SELECT outbox.alter_rule('people', '{"include": "salary"}')""")
    assert next_data(pg)["salary"] == "secret"
    assert migrate(pg, *replace) == []
    assert next_data(pg)["salary"] == "secret"


def test_a_replaced_column_keeps_the_version_of_a_contract(pg: Postgres) -> None:
    migrate(pg, f"CREATE TABLE people ({COLUMNS})")
    track(pg, {**HIDING, "contract": "compatible"})
    before = next_data(pg)
    migrate(pg, *(step.format(c="salary") for step in MIGRATIONS["two transactions"]))
    migrate(pg, "ALTER TABLE people DROP email; ALTER TABLE people ADD email text")
    assert next_data(pg) == before
    assert pg.execute("SELECT DISTINCT schema_version FROM outbox.event") == [("1",)]


def test_a_replaced_column_of_a_list_stays_hidden(pg: Postgres) -> None:
    def items() -> list[object]:
        pg.execute("UPDATE cards SET kind = 'visa', number = 'secret'; UPDATE people SET name = random()")
        return pg.value("SELECT payload -> 'data' -> 'cards' FROM outbox.event ORDER BY id DESC LIMIT 1")

    migrate(pg, f"CREATE TABLE people ({COLUMNS}); CREATE TABLE cards (person int, kind text, number text, fresh text)",
            "INSERT INTO people VALUES (1); INSERT INTO cards VALUES (1)")
    cards = {"table": "cards", "key": "person", "value": ["kind", "number", "fresh"], "mask": {"number": "redact"}}
    track(pg, {"lists": {"cards": cards}})
    migrate(pg, "ALTER TABLE cards DROP number", "ALTER TABLE cards RENAME fresh TO number")
    assert items() == [{"kind": "visa", "number": "[redacted]"}]
    migrate(pg, "ALTER TABLE cards DROP number, ADD number text")
    assert items() == [{"kind": "visa", "number": "[redacted]"}]
    assert migrate(pg, "ALTER TABLE cards DROP number", "ALTER TABLE cards ADD number text") == [
        'the rule of table "people" does not use the new column number of list cards']
    assert items() == [{"kind": "visa"}]


def test_a_column_that_cannot_be_hidden_is_said_to_be_published(pg: Postgres) -> None:
    migrate(pg, f"CREATE TABLE people ({COLUMNS}, workspace_id text)")
    track(pg, {"exclude": ["salary"]})
    migrate(pg, "ALTER TABLE people ADD salary_new text", "ALTER TABLE people DROP salary")
    track(pg, {"columns": ["id", "email", "salary_new"], "mask": {"email": "redact"}})
    assert 'the new column salary of table "people" will be published' in migrate(
        pg, "ALTER TABLE people RENAME salary_new TO salary")
    track(pg, {"mask": {"email": "redact"}, "include": ["name", "phone", "Tax ID", "workspace_id"]})
    assert 'the new column email of table "people" will be published' in migrate(
        pg, "ALTER TABLE people DROP email", "ALTER TABLE people RENAME workspace_id TO email")
    assert next_data(pg)["email"] == "secret"


def test_a_hidden_column_that_was_also_watched_is_hidden_and_reported(pg: Postgres) -> None:
    migrate(pg, f"CREATE TABLE people ({COLUMNS})")
    track(pg, {**HIDING, "watch": ["name", "email"]})
    assert migrate(pg, "ALTER TABLE people DROP email", "ALTER TABLE people ADD email text") == [
        'the rule of table "people" does not use the new column email']
    assert next_data(pg)["email"] == "[redacted]"
