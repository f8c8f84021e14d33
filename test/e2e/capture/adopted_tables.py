"""outbox.adopt() on the tables that applications have: each row is sent once, or the call says why not."""

import json

import psycopg
import pytest

from harness import roles

COLUMNS = "id serial, event_type text DEFAULT 't', payload jsonb DEFAULT '0'"
STATUS = {"pending_status": "new", "processed_status": "sent"}


@pytest.fixture
def pg(with_roles):
    return with_roles


def adopt(pg, table="t", role="bob", **options):
    """Returns the warnings."""
    return roles.warnings(pg, role, "SELECT outbox.adopt(%s, %s)", (table, json.dumps(options)))


def sent(pg):
    return [payload for payload, in pg.execute("SELECT payload FROM outbox.event ORDER BY id")]


def test_a_table_that_cannot_take_marked_rows_is_refused(pg):
    marked = f"CREATE TABLE t ({COLUMNS}, status text DEFAULT 'new', attempts int DEFAULT 0"
    for definition, message in [
        (f"{marked}) PARTITION BY LIST (status); CREATE TABLE p PARTITION OF t DEFAULT", "partitioned by"),
        (f"{marked}) PARTITION BY LIST (id); CREATE TABLE p PARTITION OF t DEFAULT PARTITION BY LIST ((status = 'new'))",
         "partitioned by"),
        (f"{marked}, CHECK (status IN ('new', 'done') AND event_type <> ''))", "check constraint"),
        (f"{marked}, CHECK (status = 'new' OR attempts > 0))", "check constraint"),
        (f"{marked}) PARTITION BY LIST (id); CREATE TABLE p PARTITION OF t (CHECK (status = 'new')) DEFAULT", "check constraint"),
    ]:
        roles.run(pg, "bob", f"DROP TABLE IF EXISTS t; {definition}")
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match=message):
            adopt(pg, **STATUS)
    adopt(pg, columns={"status": None})
    roles.run(pg, "bob", "INSERT INTO t DEFAULT VALUES")
    assert sent(pg) == [0]


def test_constraints_that_may_reject_marked_rows_are_reported(pg):
    roles.run(pg, "bob", f"""CREATE TABLE known (status text PRIMARY KEY);
                             CREATE TABLE t ({COLUMNS}, status text REFERENCES known, CHECK (status IN ('new', 'sent')),
                                             CONSTRAINT typed CHECK (status = 'new' OR event_type = 'ping'));
                             ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY only_new ON t WITH CHECK (status = 'new')""")
    assert [warning.split('"')[1] for warning in adopt(pg, **STATUS)] == ["typed", "t_status_fkey", "only_new"]
    with pytest.raises(psycopg.errors.DependentObjectsStillExist, match="would break the adopted table"):
        roles.run(pg, "bob", "ALTER TABLE t ADD CHECK (status = 'new')")


def test_rows_with_an_unlisted_status_are_reported(pg):
    roles.run(pg, "bob", f"CREATE TABLE t ({COLUMNS}, status text);"
                         " INSERT INTO t (status) VALUES ('new'), ('sent'), ('failed'), (NULL)")
    assert adopt(pg, **STATUS) == ['2 rows of table "t" have a status that is neither pending nor processed, and are not sent']


def test_text_that_is_not_json_is_sent_as_a_string(pg):
    roles.run(pg, "bob", """CREATE TABLE t (id serial PRIMARY KEY, type text DEFAULT 't', payload text, sent_at timestamptz,
                                            sent boolean GENERATED ALWAYS AS (sent_at IS NOT NULL) STORED);
                            INSERT INTO t (payload) VALUES ('<a href="b"/>'), ('{"a": 1}')""")
    adopt(pg)
    roles.run(pg, "bob", "INSERT INTO t (payload) VALUES (''), ('[1]')")
    assert sent(pg) == ['<a href="b"/>', {"a": 1}, "", [1]]


def test_the_tables_own_trigger_finds_its_names_and_runs_as_the_owner(pg):
    roles.run(pg, "ann", "CREATE TABLE audit (who text); GRANT ALL ON audit TO bob")
    roles.run(pg, "bob", f"""
        CREATE TABLE t ({COLUMNS}, sent boolean); INSERT INTO t DEFAULT VALUES; CREATE TABLE own ();
        CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN PERFORM FROM own; INSERT INTO audit VALUES (current_user); RETURN new; END';
        CREATE TRIGGER audit BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION audit()""")
    pg.execute("SET search_path = ann; SELECT outbox.adopt('bob.t')")
    assert (sent(pg), pg.execute("TABLE ann.audit")) == ([0], [("bob",)])


def test_forced_row_security_hides_no_pending_row(pg):
    roles.run(pg, "bob", f"""CREATE TABLE t ({COLUMNS}, sent boolean); INSERT INTO t (payload) VALUES ('1'), ('2');
                             ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY p ON t
                                 USING (id = 1)""")
    adopt(pg)
    assert (sent(pg), pg.value("SELECT bool_and(sent) FROM bob.t")) == ([1, 2], True)


def test_a_second_call_reports_the_rows_that_it_does_not_send(pg):
    roles.run(pg, "bob", f"CREATE TABLE t ({COLUMNS}, done boolean); INSERT INTO t DEFAULT VALUES")
    assert adopt(pg) == []
    assert adopt(pg, columns={"processed": "done"}) == ['1 pending row of table "t" is not sent']
    assert adopt(pg, columns={"processed": "done"}, carry_over=True) == []
    assert (adopt(pg, columns={"processed": "done"}), sent(pg)) == ([], [0])


def test_inheritance_children_are_reported(pg):
    roles.run(pg, "bob", f"CREATE TABLE t ({COLUMNS}); CREATE TABLE early () INHERITS (t)")
    assert adopt(pg) == ['rows of table "early" make no events']
    assert roles.warnings(pg, "bob", "CREATE TABLE late () INHERITS (early, t)") == ['rows of table "late" make no events']
    assert (adopt(pg, "late"), adopt(pg, "early"), adopt(pg)) == ([], [], [])


@pytest.mark.parametrize("call", ["adopt('t', '{{\"keep_rows\": {}}}')",
                                  "track('t', '{{\"entity_id\": \"id\", \"serialize\": {}}}')"])
def test_a_second_call_keeps_trigger_modes(pg, call):
    roles.run(pg, "bob", f"""CREATE TABLE t ({COLUMNS}) PARTITION BY LIST (id); CREATE TABLE p PARTITION OF t DEFAULT;
                             CREATE TABLE q PARTITION OF t FOR VALUES IN (1); SELECT outbox.{call.format('true')}""")
    modes = """SELECT tgrelid::regclass::text, tgname, tgenabled FROM pg_trigger
                WHERE tgname ~ '^.outbox' AND tgtype & 1 = 1 ORDER BY 1, 2"""
    for _, name, _ in pg.execute(modes):
        pg.execute(f'ALTER TABLE bob.t ENABLE ALWAYS TRIGGER "{name}"; ALTER TABLE bob.q ENABLE REPLICA TRIGGER "{name}"')
    before = pg.execute(modes)
    roles.run(pg, "bob", f"SELECT outbox.{call.format('false')}")
    assert pg.execute(modes) == before and {mode for _, _, mode in before} == {"A", "R"}


@pytest.mark.parametrize("column, options, ordered", [
    ("seq bigserial", {}, True), ('"Position" int GENERATED ALWAYS AS IDENTITY', {}, True),
    ('"insertedAt" timestamp DEFAULT clock_timestamp()', {}, True),
    ("due timestamp DEFAULT clock_timestamp()", {"order_by": ["type", "due"]}, True), ("due timestamp", {}, False)])
@pytest.mark.core("seq bigserial-options0-True")
def test_a_backlog_with_uuid_keys_keeps_its_order(pg, column, options, ordered):
    roles.run(pg, "bob", f"""
        CREATE TABLE t (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), type text
            DEFAULT 't', payload jsonb, sent boolean, {column});
        INSERT INTO t (payload) SELECT to_jsonb(i) FROM generate_series(1, 20) AS i WHERE pg_sleep(0.001 + i * 0) IS NOT NULL;
        CLUSTER t USING t_pkey""")
    warnings = adopt(pg, **options)
    assert (sent(pg) == [*range(1, 21)]) == ordered
    assert warnings == ([] if ordered else ["existing rows were sent in no particular order"])


@pytest.mark.parametrize("payload_type", ["json", "jsonb", "text", "document"])
def test_each_field_is_the_text_of_its_column(pg, payload_type):
    roles.run(pg, "bob", f"""
        CREATE DOMAIN document AS jsonb; CREATE DOMAIN identifier AS uuid; CREATE TYPE kind AS ENUM ('order');
        CREATE TABLE t (id identifier, type varchar(9), aggregate_type kind, aggregate_id bigint, ordering_key char(3),
                        workspace_id uuid, project_id jsonb, payload {payload_type})""")
    adopt(pg)
    roles.run(pg, "bob", f"""
        INSERT INTO t SELECT gen_random_uuid(), 't', 'order', size, 'a', gen_random_uuid(), '"p"',
                             format('{{"b":  [%s], "a": 1.0}}', (SELECT string_agg(to_json(md5(i::text))::text, ',')
                                                                   FROM generate_series(1, size) AS i))::{payload_type}
                        FROM unnest('{{1, 1000}}'::int[]) AS size""")
    assert pg.execute("SELECT event_id, event_type, entity_type, entity_id, ordering_key, workspace_id, project_id, payload::text"
                      " FROM outbox.event ORDER BY id") == pg.execute(
        "SELECT id::uuid, type, aggregate_type::text, aggregate_id::text, 'a  ', workspace_id::text, project_id::text,"
        " payload::text FROM bob.t ORDER BY aggregate_id")


def test_a_session_follows_a_change_of_the_columns_and_of_their_mapping(pg):
    roles.run(pg, "bob", f"CREATE TABLE t ({COLUMNS}, other json DEFAULT '1')")
    to_text = "ALTER TABLE t ALTER other DROP DEFAULT, ALTER other TYPE text, ALTER other SET DEFAULT 'x'"
    with pg.connect(user="bob") as session:
        for change, columns in [("SELECT", {}), ("SELECT", {"payload": "other"}), (to_text, None)]:
            roles.run(pg, "bob", change)
            if columns is not None:
                adopt(pg, columns=columns)
            session.execute("INSERT INTO t DEFAULT VALUES")
    assert sent(pg) == [0, 1, "x"]
