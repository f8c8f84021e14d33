"""Generated columns that are computed when they are read, from PostgreSQL 18 on: a trigger is not given their values."""

import json

import psycopg
import pytest

from harness import replicas, roles, sources
from harness.waiting import wait_until

pytestmark = pytest.mark.since(18)


@pytest.fixture
def priced(brokerless):
    brokerless.execute("CREATE TABLE priced (id int PRIMARY KEY, a int, b int, total int GENERATED ALWAYS AS (a * b) VIRTUAL)")
    return brokerless


def test_they_are_left_out(priced):
    priced.execute("SELECT outbox.track('priced')")
    priced.execute("INSERT INTO priced VALUES (1, 2, 3)")
    assert priced.value("SELECT payload -> 'data' FROM outbox.event") == {"id": 1, "a": 2, "b": 3}


# The partition has other places for the columns, and an expression of its own.
PARTITIONED = """
    ALTER TABLE priced RENAME TO model; CREATE TABLE priced (LIKE model INCLUDING ALL) PARTITION BY RANGE (id);
    CREATE TABLE part (total int GENERATED ALWAYS AS (a - b), b int, gone int, a int, id int NOT NULL);
    ALTER TABLE part DROP gone; ALTER TABLE priced ATTACH PARTITION part DEFAULT"""
LIFE = ["INSERT INTO priced VALUES (1, 2, 3)", "UPDATE priced SET a = 3, b = 2", "UPDATE priced SET a = 4", "DELETE FROM priced"]
MODES = [{}, {"serialize": "commit"}, {"coalesce": True, "on_failure": "record"}]
NAMED = {"columns": ["id", "total"]}
EITHER_ROW = "CASE WHEN $1 IS NULL THEN $2 ELSE $1 END"
DATA = "payload -> 'data'"
CHANGE = f"event_type, {DATA} -> 'total', payload -> 'previous_attributes'"


@pytest.fixture(params=["SELECT", PARTITIONED], ids=["plain", "partitioned"])
def either(priced, request):
    priced.execute(request.param)
    return priced


def track(pg, rule, table="priced"):
    call = "SELECT set_config('outbox.replace_rules', 'on', true), outbox.track(%s, %s)"
    return [notice.message for notice in roles.notices(pg, "postgres", call, (table, json.dumps(rule)))]


def events(pg, fields, *transactions):
    last = pg.value("SELECT coalesce(max(id), 0) FROM outbox.event")
    for sql in transactions:
        pg.execute(sql)
    rows = pg.execute(f"SELECT {fields} FROM outbox.event WHERE id > {last} ORDER BY id")
    return [row if len(row) > 1 else row[0] for row in rows]


def test_a_notice_says_so_and_no_default_chooses_one(priced):
    assert track(priced, {}) == ['events of table "priced" will omit the virtual column "total"']
    assert track(priced, {"exclude": ["total", "b"]}) == []
    added = roles.notices(priced, "postgres", "ALTER TABLE priced ADD password int GENERATED ALWAYS AS (b)")
    assert [notice.message for notice in added] == ['events of table "priced" will omit the virtual column "password"']
    priced.execute("""ALTER TABLE priced ADD workspace_id int GENERATED ALWAYS AS (b); SELECT outbox.untrack('priced');
                      SELECT outbox.track_schema('public', '{"exclude": "b", "mask": {"total": "sha256"}}')""")
    assert events(priced, f"workspace_id, {DATA}", LIFE[0]) == [(None, {"id": 1, "a": 2})]


@pytest.mark.parametrize("sql", ["(coalesce($1, $2)).total", "coalesce(to_jsonb($1), to_jsonb($2)) -> 'total'",
                                 "(SELECT coalesce(n.total, $2.total) FROM (SELECT $1.*) AS n)"])
def test_sql_in_a_rule_gets_their_values(either, sql):
    for mode in MODES:
        for rule in {"enrich": {"total": sql}}, {"data_query": f"SELECT 1 AS id, {sql} AS total"}:
            if "coalesce" not in mode or "enrich" in rule:
                track(either, rule | mode)
                assert events(either, f"{DATA} -> 'total'", *LIFE) == [6, 6, 8, 8], rule | mode


def test_a_whole_row_shows_no_hidden_value_unless_the_sql_names_the_column(priced):
    for hiding in {"exclude": "b"}, {"mask": {"b": "redact"}}, {"exclude": "total"}:
        for sql, total in ("to_jsonb($1) -> 'total'", None), ("$1.total", 6), (f"({EITHER_ROW}).total", 6):
            track(priced, hiding | {"enrich": {"shown": sql}})
            assert events(priced, f"{DATA} -> 'shown'", LIFE[0], LIFE[-1])[0] == total


def test_a_value_that_the_sql_removes_does_not_return_in_a_virtual_column(priced):
    for hiding, sql, total in [({}, "to_jsonb($1) - 'id'", 6), ({}, "to_jsonb($1) - '{id,b}'::text[]", None),
                               ({"columns": "id"}, "to_jsonb($1)", None),
                               ({"exclude": "b"}, "(SELECT to_jsonb(r) FROM (SELECT $1.*) AS r)", None)]:
        track(priced, hiding | {"enrich": {"shown": sql}})
        assert events(priced, f"{DATA} #> '{{shown,total}}'", LIFE[0], LIFE[-1])[0] == total, sql


def test_the_keys_of_a_rule_can_name_them(either):
    either.execute("ALTER TABLE priced ADD is_gone bool GENERATED ALWAYS AS (a > 3)")
    context = dict.fromkeys(["ordering_key", "workspace_id", "project_id", "initiator_id"], "total")
    for mode in MODES:
        track(either, mode | NAMED)
        assert events(either, CHANGE, *LIFE) == [
            ("priced.created", 6, {}), ("priced.updated", 8, {"total": 6}), ("priced.deleted", 8, {})]
        track(either, mode | NAMED | {"condition": "total > 6", "mask": {"total": "null"}})
        assert events(either, CHANGE, *LIFE) == [("priced.created", None, {}), ("priced.deleted", None, {})]
        track(either, mode | {"watch": "total", "excluded_changes": True})
        assert events(either, "payload -> 'excluded_changes'", *LIFE) == [None, ["total"], None]
        track(either, mode | {"columns": "id", "soft_delete": "is_gone"})
        assert events(either, "event_type", *LIFE[:3]) == ["priced.created", "priced.deleted"]
        either.execute(LIFE[-1])
        track(either, mode | context | {"entity_id": ["id", "total"]})
        assert events(either, f"entity_id, {', '.join(context)}", LIFE[0], LIFE[-1]) == [("[1,6]", "6", "6", "6", "6")] * 2


def test_large_values_are_computed_whatever_the_writers_settings(priced):
    priced.execute("""ALTER TABLE priced ADD body bytea STORAGE EXTERNAL, ADD same bytea GENERATED ALWAYS AS (body),
                                         ADD hex text GENERATED ALWAYS AS (body::text)""")
    for mode in MODES:
        track(priced, mode | {"columns": ["same", "hex"], "enrich": {"again": "(coalesce($1, $2)).same"}})
        write = "SET LOCAL bytea_output = escape; INSERT INTO priced (id, body) VALUES (1, repeat('a', 9000)::bytea)"
        assert events(priced, DATA, write, LIFE[-1]) == [dict.fromkeys(["same", "hex", "again"], "\\x" + "61" * 9000)] * 2


def test_a_failing_expression_matters_only_to_a_rule_that_uses_it(priced):
    priced.execute("ALTER TABLE priced ADD ratio int GENERATED ALWAYS AS (a / b)")
    track(priced, NAMED | {"enrich": {"new": "$2 IS NULL AND (coalesce($1, $2)).total = 0"}})
    assert events(priced, DATA, "INSERT INTO priced VALUES (1, 2, 0)") == [{"id": 1, "total": 0, "new": True}]
    track(priced, {"columns": "ratio"})
    with pytest.raises(psycopg.errors.DivisionByZero, match='(?s)"on_failure".*virtual column "ratio"'):
        priced.execute("UPDATE priced SET b = 1")
    for mode in MODES:
        track(priced, mode | {"columns": "ratio", "on_failure": "record"})
        assert events(priced, DATA, "UPDATE priced SET b = 0", "UPDATE priced SET b = 1", "SELECT outbox.reconcile('priced')") == [
            {"ratio": 2}]


def test_a_list_can_show_them_and_filter_by_them(either):
    either.execute("CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)")
    totals = {"table": "priced", "key": "id", "value": "total"}
    track(either, {"lists": {"all": totals, "dear": totals | {"condition": "total > 6"}}}, "orders")
    assert events(either, f"{DATA} -> 'all', {DATA} -> 'dear', payload #> '{{previous_attributes, all}}'", *LIFE) == [
        ([6], [], []), ([8], [8], [6]), ([], [], [8])]
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="STORED"):
        track(either, {"lists": {"all": totals | {"key": "total"}}}, "orders")


def test_backfills_previews_and_schemas_have_them(either):
    roles.install(either).execute("INSERT INTO priced VALUES (1, 2, 3), (2, 1, 1)")
    track(either, NAMED | {"enrich": {"again": "$1.total"}})
    expected = {"id": 1, "total": 6, "again": 6}
    assert roles.backfill(either, "postgres", "priced", where="total > 1") == [expected]
    row = '{"id": 1, "a": 2, "b": 3}'
    assert either.value(f"SELECT {DATA} FROM outbox.preview('priced', 'insert', NULL, %s)", (row,)) == expected
    assert {name for name, in either.execute("SELECT name FROM outbox.payload_columns('priced')")} == set(expected)


def test_a_backfill_and_reconcile_build_the_row_as_capture_does(priced):
    roles.install(priced).execute("""ALTER TABLE priced ADD ratio int GENERATED ALWAYS AS (a / b) VIRTUAL, ADD updated_at timestamptz;
                                     INSERT INTO priced (id, a, b, updated_at) VALUES (1, 2, 0, now())""")
    track(priced, {"exclude": ["total"], "enrich": {"row": "to_jsonb($1) - 'b' - 'updated_at'"}})
    backfilled, = roles.backfill(priced, "postgres", "priced")
    priced.execute("SET session_replication_role = replica; UPDATE priced SET a = 3, updated_at = now() + '1 hour'; RESET ALL")
    reconciled, = events(priced, DATA, "SELECT outbox.reconcile('priced', now())")
    assert (backfilled["row"], reconciled["row"]) == ({"id": 1, "a": 2, "total": None, "ratio": None}, {"id": 1, "a": 3, "total": None, "ratio": None})


def test_a_backfill_computes_them_for_the_when_of_a_manual_trigger(priced):
    roles.install(priced).execute("""
        INSERT INTO priced VALUES (1, 2, 3), (2, 1, 1);
        CREATE TRIGGER own AFTER INSERT ON priced FOR EACH ROW WHEN (new.total > 1) EXECUTE FUNCTION outbox.capture('{}')""")
    assert roles.backfill(priced, "postgres", "priced") == [{"id": 1, "a": 2, "b": 3}]


def test_reconcile_finds_a_change_of_an_unpublished_input(priced):
    priced.execute("ALTER TABLE priced ADD updated_at timestamptz")
    track(priced, NAMED)
    silently = "SET LOCAL session_replication_role = replica; UPDATE priced SET a = 4, updated_at = now() + '1 hour'"
    assert events(priced, CHANGE, LIFE[0], silently, "SELECT outbox.reconcile('priced', now())") == [
        ("priced.created", 6, {}), ("priced.updated", 12, {})]


def test_reconcile_finds_rows_by_them_and_computes_them_for_deleted_rows(priced):
    priced.execute("""CREATE TABLE docs (doc jsonb, id text GENERATED ALWAYS AS (doc ->> 'id'),
                                         body text GENERATED ALWAYS AS (repeat(doc ->> 'id', 2000)));
                      INSERT INTO docs VALUES ('{"id": "a"}')""")
    rule = {"entity_id": "id", "columns": "body", "on_failure": "record"}
    track(priced, rule | {"max_event_size": 1024, "on_oversize": "block"}, "docs")
    assert events(priced, "id", "DELETE FROM docs", """INSERT INTO docs VALUES ('{"id": "b"}')""") == []
    track(priced, rule, "docs")
    assert events(priced, f"event_type, entity_id, {DATA} ->> 'body'", "SELECT outbox.reconcile('docs')") == [
        ("docs.deleted", "a", "a" * 2000), ("docs.created", "b", "b" * 2000)]


def test_a_failure_records_the_value_that_the_tracked_table_gives(either):
    track(either, NAMED | {"on_failure": "record", "enrich": {"fails": "1 / ($1.a - 2)"}})
    either.execute(LIFE[0])
    assert '"total": "6"' in either.value("SELECT to_jsonb(f)::text FROM outbox.capture_failure AS f")


@pytest.mark.parametrize("mode", MODES, ids=str)
def test_a_failure_keeps_no_unpublished_input_and_a_deleted_row_needs_none(priced, mode):
    priced.execute("ALTER TABLE priced ADD ratio int GENERATED ALWAYS AS (a / (b - 3));" + LIFE[0])
    track(priced, mode | {"columns": ["total", "ratio"], "on_failure": "record"})
    assert events(priced, DATA, LIFE[-1]) == []
    assert priced.value("SELECT row_data FROM outbox.capture_failure") == {"id": "1", "total": "6", "ratio": None}
    assert events(priced, f"event_type, {DATA}", "SELECT outbox.reconcile('priced')") == [
        ("priced.deleted", {"total": 6, "ratio": None})]
    assert priced.execute("TABLE outbox.capture_failure") == []


def test_a_rule_follows_their_migrations(either):
    track(either, NAMED | {"condition": "total > 0", "enrich": {"again": "$1.total"}})
    before, told, after = events(either, DATA, LIFE[0], "ALTER TABLE priced RENAME total TO sum",
                                 "ALTER TABLE priced ALTER sum SET EXPRESSION AS (a + b)", LIFE[2])
    assert (before, told["reason"], after) == ({"id": 1, "total": 6, "again": 6}, "ALTER TABLE", {"id": 1, "sum": 7, "again": 7})
    with pytest.raises(psycopg.errors.DependentObjectsStillExist, match="break the rule"):
        either.execute("ALTER TABLE priced DROP b CASCADE")


def test_they_are_computed_while_caches_are_discarded(priced):
    if priced.value("SHOW debug_assertions") == "off":
        pytest.skip("this server cannot discard them")
    priced.execute(PARTITIONED)
    track(priced, NAMED | {"condition": "total > 0", "enrich": {"again": "to_jsonb($1) -> 'total'"}})
    assert events(priced, DATA, f"SET LOCAL debug_discard_caches = 1; {LIFE[0]}") == [{"id": 1, "total": 6, "again": 6}]


OUTBOX = """
    CREATE TABLE outbox (id serial PRIMARY KEY, body jsonb, processed_at timestamptz,
                         event_type text GENERATED ALWAYS AS (body ->> 0), entity_id text GENERATED ALWAYS AS (body ->> 1),
                         payload jsonb GENERATED ALWAYS AS (body -> 2),
                         sent bool GENERATED ALWAYS AS (processed_at IS NOT NULL));"""
MESSAGE = """INSERT INTO outbox (body) VALUES ('["t", "x", 1]'), ('["u", "y", 2]')"""
FIELDS = "event_type, entity_id, payload"


def test_an_adopted_table_can_map_them(priced):
    priced.execute(OUTBOX + MESSAGE)
    adopt = """SELECT outbox.adopt('outbox', '{"columns": {%s}}')"""
    assert events(priced, FIELDS, adopt % '"entity_id": "entity_id"', MESSAGE) == [("t", "x", 1), ("u", "y", 2)] * 2
    notices = [notice.message for notice in roles.notices(priced, "postgres", adopt % "")]
    assert 'events will not use the virtual column "entity_id"' in notices
    assert events(priced, FIELDS, MESSAGE) == [("t", None, 1), ("u", None, 2)]
    with pytest.raises(psycopg.errors.GeneratedAlways, match="cannot mark"):
        priced.execute(adopt % '"processed": "sent"')
    with pytest.raises(psycopg.errors.DependentObjectsStillExist):
        priced.execute("ALTER TABLE outbox ADD CHECK (NOT sent) NOT VALID")


def test_a_write_to_an_adopted_partition_does_not_lock_its_parent(priced):
    priced.execute(OUTBOX.removesuffix(";") + """PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF outbox DEFAULT;
                                                 SELECT outbox.adopt('outbox')""")
    insert = MESSAGE.replace("outbox", "part")
    with priced.connect() as writer:
        writer.execute(insert)
        writer.execute(f"BEGIN; {insert}")
        assert priced.execute("SELECT mode FROM pg_locks WHERE relation = 'outbox'::regclass AND pid = %s",
                              (writer.info.backend_pid,)) == []


def test_a_pull_reads_them_at_the_source(priced, make_server):
    source = sources.open_source(make_server(shared_preload_libraries=""))
    sources.prepare(priced, source, OUTBOX + MESSAGE)
    with pytest.raises(psycopg.errors.FdwError, match='"processed": null'):      # the import does not say that "sent" is generated
        sources.adopt(priced)
    sources.adopt(priced, columns={"processed": None})
    sources.wait_drained(source, 20)
    assert priced.execute(f"SELECT {FIELDS} FROM outbox.event ORDER BY id") == [("t", "x", 1), ("u", "y", 2)]


def test_a_replica_computes_its_own_and_reports_those_that_it_cannot_get(priced, make_server, start_installed):
    source, replica = make_server(**replicas.SOURCE, shared_preload_libraries="").start(), start_installed(**replicas.REPLICA)
    table = """CREATE TABLE priced (id int PRIMARY KEY, a int, b int, total int GENERATED ALWAYS AS (a * b),
                                    kept int {}, lost int {})"""
    source.execute(table.format("GENERATED ALWAYS AS (a) STORED", "GENERATED ALWAYS AS (a)"))
    replica.execute(table.format("", ""))
    track(replica, {"columns": ["total", "kept", "lost"]})
    replicas.subscribe(source, replica)

    def unpublished():
        return replica.value("SELECT split_part(detail, 'not published: ', 2) FROM outbox.problems()"
                             " WHERE problem = 'subscription mismatch'")

    assert unpublished() == "kept, lost"
    source.execute("ALTER PUBLICATION outbox SET (publish_generated_columns = stored)")
    replicas.start_capture(source, replica)
    assert unpublished() == "lost"
    for sql in LIFE:
        source.execute(sql)
    wait_until(lambda: len(roles.data(replica)) == len(LIFE))
    assert [(data["total"], data["kept"]) for data in roles.data(replica)] == [(6, 2), (6, 3), (8, 4), (8, 4)]
    source.execute("ALTER PUBLICATION outbox SET TABLE priced (id, a, kept)")
    replicas.start_capture(source, replica)
    assert unpublished() == "b, lost"
