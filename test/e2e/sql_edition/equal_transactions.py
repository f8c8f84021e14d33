"""Whole transactions under rules with SQL, lists and `coalesce` give the same events in both editions."""

import random
from collections import Counter
from contextlib import ExitStack

import pytest

from harness import seeds, tracker
from harness.editions import side_by_side
from harness.sql_edition import call

KEYS = "CREATE FUNCTION key(i int) RETURNS uuid IMMUTABLE RETURN md5(i::text)::uuid"
ORDERS = """CREATE TABLE orders (id bigint PRIMARY KEY, workspace_id int, note text, kind int, author text, deleted_at date,
                                 point int);
            CREATE TABLE kinds (id int PRIMARY KEY, name text); INSERT INTO kinds VALUES (1, 'rush'), (2, '');
            CREATE TABLE lines (order_id int, sku text, quantity numeric, card text, author text, is_live boolean DEFAULT true)"""
LINES = {"table": "lines", "key": "order_id", "value": ["sku", "quantity", "card"], "mask": {"card": "sha256"},
         "condition": "is_live"}
SQL = {"variant": "SELECT name FROM kinds WHERE id = (coalesce($1, $2)).kind", "initiator_id": "author",
       "enrich": {"was": "$2.note", "is new": "$2 IS NULL", "path": r"'a\b' || $1.note", "names": "ARRAY(SELECT name FROM kinds)"}}
RULES = {
    "condition": {"condition": "orders.note <> 'b' AND kind IS DISTINCT FROM 2", "initiator_id": "author",
                  "mask": {"note": "redact"}},
    "SQL": SQL | {"condition": "note <> 'b'", "exclude": ["note"], "watch": ["note", "kind"], "excluded_changes": True},
    "coalesce": SQL | {"coalesce": True, "mask": {"note": "null"}, "verbs": {"insert": None}},
    "lists": SQL | {"lists": {"lines": LINES, "skus": {"table": "lines", "key": "order_id", "value": "sku"}}, "numbers": "string",
                    "condition": "note <> 'b'"},
}


@pytest.fixture
def both(start_installed):
    with side_by_side(start_installed) as editions, ExitStack() as stack:
        for session in editions.sessions:   # old snapshots prevent pruning, so a bulk statement meets the rows in one order
            stack.enter_context(editions.pg.connect(session.info.dbname)).execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        yield editions


def plane_statement(rng):
    issue, other, user = (f"key({rng.randrange(6)})" for _ in range(3))
    some = rng.choice([f"= {issue}", f"= {issue}", f"< {issue}"])
    now = f"'2025-01-0{rng.randint(1, 9)}'"
    items, value = rng.choice([("issue_labels", "label_id"), ("issue_assignees", "assignee_id")])
    change = rng.choice([f"name = '{rng.randrange(3)}'", f"description_html = '{rng.randrange(2)}'", f"updated_at = {now}",
                         f"deleted_at = {now}", "deleted_at = NULL", f"type_id = key({rng.randrange(2)})", f"project_id = {other}"])
    asset = rng.choice(["ISSUE_ATTACHMENT", "AVATAR"])
    child = f"SELECT key({rng.randrange(6)}), id, {user}, %s FROM issues WHERE id = {issue} ON CONFLICT DO NOTHING"
    return rng.choice([
        *3 * [f"""INSERT INTO issues (id, name, type_id, project_id, created_by_id)
                  VALUES ({issue}, 'new', key({rng.randrange(2)}), key(0), {user}) ON CONFLICT DO NOTHING"""],
        *4 * [f"UPDATE issues SET {change}, updated_by_id = {rng.choice([user, 'NULL'])} WHERE id = {issue}"],
        f"UPDATE issues SET {change} WHERE id {some}",
        f"DELETE FROM issues WHERE id {some}",
        *3 * [f"""INSERT INTO {items} (issue_id, {value}, created_by_id) SELECT id, {other}, {user} FROM issues WHERE id {some}
                   ORDER BY id ON CONFLICT DO NOTHING"""],
        f"UPDATE {items} SET deleted_at = {now} WHERE issue_id {some} AND {value} = {other}",
        f"DELETE FROM {items} WHERE {value} = {other}",
        f"INSERT INTO issue_comments (id, issue_id, created_by_id, comment_html) {child % repr('Hi')}",
        f"INSERT INTO cycle_issues (id, issue_id, created_by_id, cycle_id) {child % other}",
        f"UPDATE cycle_issues SET deleted_at = {rng.choice([now, 'NULL'])}, updated_by_id = {user} WHERE issue_id = {issue}",
        f"INSERT INTO file_assets (id, issue_id, created_by_id, entity_type) {child % repr(asset)}",
        "UPDATE file_assets SET is_uploaded = NOT is_uploaded",
    ])


def order_statement(rng):
    order, other = rng.randrange(4), rng.randrange(4)
    author = rng.choice(["'ann'", "'bob'", "NULL"])
    change = rng.choice([f"note = '{rng.choice('abc')}'", "note = NULL", f"kind = {other}", f"workspace_id = {other}",
                         "deleted_at = '2025-01-01'", "deleted_at = NULL"])
    return rng.choice([
        *2 * [f"INSERT INTO orders VALUES ({order}, 0, 'a', {other}, {author}) ON CONFLICT DO NOTHING"],
        *4 * [f"UPDATE orders SET {change}, author = {author} WHERE id = {order}"],
        f"UPDATE orders SET id = {other}, {change} WHERE id = {order} AND NOT EXISTS (SELECT FROM orders WHERE id = {other})",
        f"DELETE FROM orders WHERE id = {order}",
        *2 * [f"INSERT INTO lines VALUES ({order}, '{rng.choice('xyZ')}', {rng.choice(['9', '10', 'NULL'])}, '{other}', {author})"],
        f"UPDATE lines SET {rng.choice([f'order_id = {other}', 'is_live = NOT is_live', 'card = sku'])} WHERE order_id = {order}",
        f"DELETE FROM lines WHERE sku = '{rng.choice('xyZ')}'",
    ])


def run_transactions(both, rng, statement, table, count):
    """Returns how often each kind of step was taken. The extension writes its events before DDL, so that comes last.

    It follows a change of each row, because an event for only a list's change would show the columns that the table has at commit.
    """
    steps = {"write": lambda: statement(rng), "savepoint": lambda: f"SAVEPOINT s; {statement(rng)}; RELEASE s",
             "rollback": lambda: f"SAVEPOINT s; {statement(rng)}; {statement(rng)}; ROLLBACK TO s",
             "constraints": lambda: f"SET CONSTRAINTS ALL {rng.choice(['IMMEDIATE', 'DEFERRED'])}",
             "emit": lambda: "SELECT outbox.emit('a', '1')", "flush": lambda: "SELECT outbox.flush()",
             "initiator": lambda: f"SET LOCAL outbox.initiator_{rng.choice(['id', 'type'])} = '{rng.choice(['', 'x', 'y'])}'"}
    counts = Counter()
    for number in range(count):
        names = rng.choices(list(steps), [24, 2, 2, 2, 2, 1, 2], k=rng.randint(1, 8))
        ending = rng.choices(["commit", "off", "DDL", "abort"], [40, 2, min(2, 1000 / count), 2])[0]
        last = {"off": f"SELECT outbox.capture_off('scrub'); UPDATE {table} SET point = 0", "abort": "ROLLBACK; BEGIN",
                "DDL": f"UPDATE {table} SET point = {number + 1}; ALTER TABLE {table} ADD c{number} int DEFAULT 7"}
        both.run(f"BEGIN; {'; '.join(steps[name]() for name in names)}; {last.get(ending, '')}; COMMIT")
        if ending == "DDL":     # to the extension, a row that lacks the new column is changed by any UPDATE
            both.run(f"UPDATE {table} SET point = point")
        both.compare()
        counts.update([*names, ending])
    return counts


@pytest.mark.core
@pytest.mark.parametrize("transactions", [60, pytest.param(3000, marks=pytest.mark.long)])
def test_plane_s_rules_give_equal_events(both, transactions, note):
    tables = (tracker.DEMO / "tables.sql").read_text(encoding="utf-8").replace("now()", "'2025-01-01'")
    both.run(f"""{tables}; {KEYS}; INSERT INTO issue_types (id, name, is_epic) VALUES (key(0), '', false), (key(1), '', true);
                 INSERT INTO labels (id, name) SELECT key(i), '' FROM generate_series(0, 5) AS i""")
    both.run((tracker.DEMO / "plane.sql").read_text(encoding="utf-8"))
    assert len(both.attempt("SELECT target, rule FROM outbox.rules ORDER BY target::text")) == 12
    seed = seeds.chosen()
    counts = run_transactions(both, random.Random(seed), plane_statement, "issues", transactions)
    assert both.compared > transactions / 2
    note(f"{both.compared} equal events after {dict(counts)}, SEED={seed}")


@pytest.mark.parametrize("transactions", [60, pytest.param(1500, marks=pytest.mark.long)])
@pytest.mark.parametrize("rule", RULES)
def test_each_key_gives_equal_events(both, rule, transactions):
    both.run(ORDERS)
    assert not isinstance(both.attempt(call("track", "orders", RULES[rule])), str)
    run_transactions(both, random.Random(seeds.chosen()), order_statement, "orders", transactions)
    assert both.compared > 10


def test_renamed_columns_and_tables_change_nothing(both):
    both.run(f"{ORDERS}; {call('track', 'orders', RULES['lists'])}")
    both.run("""ALTER TABLE orders RENAME note TO gone; ALTER TABLE orders RENAME kind TO note;
                ALTER TABLE orders RENAME gone TO kind""")
    both.run("""ALTER TABLE kinds RENAME name TO title; ALTER TABLE kinds ADD name text DEFAULT 'wrong';
                ALTER TABLE lines RENAME card TO iban; ALTER TABLE lines RENAME is_live TO counts;
                ALTER TABLE lines RENAME TO items""")
    for _ in "with the rule as it was", "after setting the rule again":
        both.run("INSERT INTO items VALUES (1, 'x', 1, '4111'), (1, 'y', 2, '4111')")
        both.run("INSERT INTO orders VALUES (1, 0, 'a', 1), (2, 0, 'b', 1); UPDATE items SET counts = sku = 'x'")
        both.run("TRUNCATE items")
        both.run("DELETE FROM orders")
        both.run(call("alter_rule", "orders", {}))
    both.compare()
    assert both.compared == 6


def test_the_sql_and_its_functions_have_the_table_s_schema_as_their_search_path(both):
    both.run("""CREATE EXTENSION citext; CREATE TABLE t (id int PRIMARY KEY, email citext);
                CREATE TABLE staff (id int, email citext, junk int); INSERT INTO staff VALUES (2, 'ANN@x'), (2, 'Boss@x');
                CREATE FUNCTION is_staff(citext) RETURNS boolean STABLE LANGUAGE sql AS 'SELECT $1 IN (SELECT email FROM staff)';
                CREATE FUNCTION is_ann(citext) RETURNS boolean IMMUTABLE LANGUAGE plpgsql
                    AS $$ BEGIN RETURN $1 = 'ann@X'; END $$""")
    both.run(call("track", "t", {
        "condition": "email IS DISTINCT FROM 'Boss@x'",
        "enrich": {"is_staff": "is_staff($1.email)", "row": "SELECT to_jsonb(s) FROM staff AS s WHERE email = $1.email"},
        "lists": {"anns": {"table": "staff", "key": "id", "value": "email", "condition": "is_ann(email)"}}}))
    both.run("INSERT INTO t VALUES (1, 'boss@x'), (2, 'ann@x')")
    both.run("ALTER TABLE staff DROP junk, ADD plan text DEFAULT 'pro'; ALTER TABLE staff RENAME id TO number")
    both.run("UPDATE t SET email = 'Ann@x' WHERE id = 2")
    both.compare()
    assert both.compared == 2


@pytest.mark.parametrize("rule", [{}, {"lists": {"items": {"table": "items", "key": "t_id", "value": "n"}}}],
                         ids=["plain", "lists"])
def test_an_oversized_event_omits_the_same_values(both, rule):
    both.run("CREATE TABLE t (id int PRIMARY KEY, a text, b text, c text); CREATE TABLE items (t_id int, n int)")
    both.run(call("track", "t", rule | {"watch": ["a", "b", "c"], "exclude": ["c"], "excluded_changes": True}))
    fitting = 15 * 1024 * 1024 - len('{"data":{"id":1,"a":"","b":null},"previous_attributes":{}}' + ',"items":[]' * bool(rule))
    both.run(f"INSERT INTO t SELECT i, repeat('x', {fitting} + i - 1) FROM generate_series(1, 2) AS i")
    both.run("UPDATE t SET a = repeat('y', 9000000), b = 'small', c = 'changed' WHERE id = 1")
    both.compare()
    assert both.attempt("SELECT payload::jsonb -> 'omitted' FROM outbox.event ORDER BY id") == [(None,), (["a"],), (["a"],)]
    if rule:
        both.run("DELETE FROM t; INSERT INTO t VALUES (3); INSERT INTO items SELECT 3, generate_series(1, 10000)")
        both.run("INSERT INTO items VALUES (3, 0)")
        both.run("DELETE FROM items WHERE n < 2")
        assert both.attempt("""SELECT payload::jsonb -> 'omitted', json_array_length(payload #> '{data,items}') FROM outbox.event
                                WHERE entity_id = '3' ORDER BY id""") == [(None, 10_000), (["items"], None), (["items"], None)]


ITEMS = {"lists": {"items": {"table": "items", "key": "t_id", "value": "v"}}}
CORNERS = {
    "equal keys with different texts": ("citext", "text", ITEMS, [
        "INSERT INTO t VALUES ('Ann'); INSERT INTO items VALUES ('ann', 'a')",
        "INSERT INTO items VALUES ('ann', 'b'), ('ANN', 'c')",
        "DELETE FROM t"]),
    "an escape that text cannot hold": ("int", "json", ITEMS, [
        r"""INSERT INTO t VALUES (1); INSERT INTO items VALUES (1, '"\u0000"'), (1, to_json(repeat('x', 21000)))"""]),
    "the writer's settings": ("int", "int[]", ITEMS | {"variant": "(now() - (now() - interval '1 day'))::text"}, [
        "INSERT INTO t VALUES (1); INSERT INTO items VALUES (1, '{1, NULL}')",
        "SET array_nulls = off; SET IntervalStyle = iso_8601; DELETE FROM items"]),
    "RESET ALL": ("int", "int", {"coalesce": True}, [
        "INSERT INTO t VALUES (1); SELECT outbox.emit('a', '1'); RESET ALL; SELECT outbox.emit('a', '2')",
        "UPDATE t SET n = 1; SELECT outbox.flush(); UPDATE t SET n = 2; RESET ALL; UPDATE t SET n = 3"]),
    "deferred triggers while capture is off": ("int", "int", {}, [
        """CREATE FUNCTION next() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               INSERT INTO items SELECT 1, 2 WHERE NEW.v = 1; UPDATE t SET n = 5 WHERE NEW.v = 2; RETURN NULL; END $$;
           CREATE CONSTRAINT TRIGGER next AFTER INSERT ON items INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION next();
           INSERT INTO t VALUES (1)""", "SELECT outbox.capture_off(); INSERT INTO items VALUES (1, 1)"]),
}


@pytest.mark.parametrize("corner", CORNERS)
def test_corners_give_equal_events(both, corner):
    key, value, rule, transactions = CORNERS[corner]
    both.run(f"""CREATE EXTENSION citext; CREATE TABLE t (id {key} PRIMARY KEY, n int);
                 CREATE TABLE items (t_id {key} REFERENCES t ON DELETE CASCADE, v {value}); {call('track', 't', rule)}""")
    for transaction in transactions:
        both.run(f"BEGIN; {transaction}; COMMIT")
    both.compare()
    assert both.compared >= len(transactions)


def test_a_deferrable_key_coalesces(both):
    both.run("CREATE TABLE t (id int PRIMARY KEY DEFERRABLE, name text); INSERT INTO t VALUES (1, 'a'), (2, 'b')")
    assert both.attempt("SELECT outbox.track('t') -> 'coalesce'") == [(True,)]
    both.run("UPDATE t SET id = 3 - id")
    both.run("BEGIN; SET CONSTRAINTS ALL DEFERRED; INSERT INTO t VALUES (1, 'c'); DELETE FROM t WHERE name = 'b'; COMMIT")
    both.run("UPDATE t SET name = 'd'; TRUNCATE t; INSERT INTO t VALUES (1, 'e')")
    both.compare()
    assert both.compared == 7
