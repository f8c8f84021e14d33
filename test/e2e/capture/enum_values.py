"""Renaming an enum value changes rows, and fires no trigger."""

from typing import Any

import psycopg
import pytest

from harness import roles
from harness.postgres import Postgres

TYPES = """
    CREATE TYPE state AS ENUM ('new', 'paid'); CREATE DOMAIN checked AS state; CREATE TYPE step AS (states checked[]);
    CREATE TYPE states AS RANGE (subtype = state);
    CREATE TABLE lines (id int PRIMARY KEY, state state, sku text); CREATE VIEW shown AS TABLE lines;"""
RENAME = "ALTER TYPE state RENAME VALUE 'paid' TO 'settled'"

# For each table, the type of its column `value` and its rule.
Tables = dict[str, tuple[str, dict[str, Any]]]
AFFECTED: Tables = {
    "plain": ("state", {}), "in_domain": ("checked", {}), "in_array": ("state[]", {}), "nested": ("step[]", {}),
    "in_range": ("states", {}), "in_row": ("lines", {}),
    "in_key": ("state", {"columns": "id", "ordering_key": "value"}),
    "in_list": ("int", {"lists": {"states": {"table": "lines", "key": "id", "value": "state"}}}),
    "in_query": ("int", {"enrich": {"last": "(SELECT max(state::text) FROM shown)"}}),
    "as_text": ("state", {"columns": "id", "enrich": {"is_paid": "$1.value::text = 'paid'"}}),
}
UNAFFECTED: Tables = {
    "excluded": ("state", {"exclude": "value"}),
    "other_list": ("int", {"lists": {"skus": {"table": "lines", "key": "id", "value": "sku"}}}),
    "other_type": ("text", {"condition": "value = 'paid'"}),
}


def test_each_rule_that_uses_the_values_gets_an_event(brokerless: Postgres) -> None:
    brokerless.execute(TYPES + "INSERT INTO lines VALUES (1, 'paid')")
    for table, (value, rule) in (AFFECTED | UNAFFECTED).items():
        brokerless.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, value {value}); INSERT INTO {table} VALUES (1)")
        roles.track(brokerless, "postgres", table, **rule)
    assert roles.warnings(brokerless, "postgres", "ALTER TYPE state ADD VALUE 'late'") == []
    assert roles.warnings(brokerless, "postgres", RENAME) == ['the rule of table "as_text" still names the value "paid"']
    assert brokerless.value("SELECT array_agg(entity_type ORDER BY entity_type COLLATE \"C\") FROM outbox.event"
                            " WHERE event_type = 'outbox.uncaptured'") == sorted(AFFECTED)


def test_the_hint_for_a_value_in_a_condition_can_be_followed(brokerless: Postgres) -> None:
    brokerless.execute(TYPES)
    roles.track(brokerless, "postgres", "lines", condition="state = 'paid'")
    with pytest.raises(psycopg.errors.DependentObjectsStillExist, match="In one transaction"):
        brokerless.execute(RENAME)
    alter = "SELECT outbox.alter_rule('lines', jsonb_build_object('condition', {}))".format
    brokerless.execute(";".join([alter("NULL"), RENAME, alter("$$state = 'settled'$$")]))
    brokerless.execute("INSERT INTO lines VALUES (1, 'new'), (2, 'settled')")
    assert brokerless.execute("SELECT entity_id FROM outbox.event") == [("2",)]


def test_an_adopted_table_keeps_its_processed_status(brokerless: Postgres) -> None:
    brokerless.execute(TYPES + """
        CREATE TABLE messages (type text, payload json, status state);
        SELECT outbox.adopt('messages', '{"pending_status": "new", "processed_status": "paid"}')""")
    with pytest.raises(psycopg.errors.DependentObjectsStillExist, match='adopted table "messages"'):
        brokerless.execute(RENAME)
    brokerless.execute("ALTER TYPE state RENAME VALUE 'new' TO 'open'")
    assert brokerless.value("INSERT INTO messages VALUES ('t', '1', 'open') RETURNING status::text") == "paid"
