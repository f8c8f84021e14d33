"""Every function that takes a table, on every shape of table. A cell works, or is refused with a hint.

Each function is called twice, by an ordinary owner. A new function or shape joins by a line in FUNCTIONS or SHAPES.
"""

import json

import psycopg

from harness import jobs, matrix, roles, schemas

COLUMNS = "n int NOT NULL, type text DEFAULT 't', payload jsonb, sent boolean, updated_at timestamptz DEFAULT '2100-01-01'"
SERIAL = f"id serial PRIMARY KEY, {COLUMNS}"
CASES = "translate(n::bit(7)::text, '01', 'aA')"    # keys that differ only in case

# The table is t, or the first quoted name.
SHAPES = {
    "plain": f"CREATE TABLE t ({SERIAL})",
    "partitioned": f"""CREATE TABLE t ({SERIAL}) PARTITION BY HASH (id);
                       CREATE TABLE p0 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 0);
                       CREATE TABLE p1 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 1)""",
    "partition": f"CREATE TABLE parent ({SERIAL}) PARTITION BY LIST (id); CREATE TABLE t PARTITION OF parent DEFAULT",
    "with children": f"""CREATE TABLE t ({SERIAL}); CREATE TABLE child () INHERITS (t);
                         INSERT INTO child (n, sent) VALUES (-1, true)""",
    "child": f"CREATE TABLE parent ({SERIAL}); CREATE TABLE t (PRIMARY KEY (id)) INHERITS (parent)",
    "unlogged": f"CREATE UNLOGGED TABLE t ({SERIAL})",
    "own triggers": f"""CREATE TABLE t ({SERIAL}); CREATE TABLE audit (n int);
                        CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
                            INSERT INTO audit VALUES (new.n); RETURN new; END';
                        CREATE TRIGGER before BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION audit();
                        CREATE TRIGGER after AFTER INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION audit()""",
    "checks": f"CREATE TABLE t ({SERIAL}, CHECK (n > 0 AND type <> ''), CHECK (sent IS NOT FALSE))",
    "check on marker": f"CREATE TABLE t ({SERIAL}, CHECK (sent IS NOT TRUE))",
    "forced row security": f"""CREATE TABLE t ({SERIAL}); ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
                               CREATE POLICY p ON t USING (n = 1) WITH CHECK (true)""",
    "quoted names": f'''CREATE TABLE "Odd ""Name'" ("Key, Id" serial PRIMARY KEY, gone int, "select" int, {COLUMNS});
                        ALTER TABLE "Odd ""Name'" DROP gone''',
    "composite key": f"CREATE TABLE t (a text DEFAULT 'a,b', b serial, {COLUMNS}, PRIMARY KEY (a, b))",
    "text key": f"CREATE TABLE t ({COLUMNS}, id text PRIMARY KEY GENERATED ALWAYS AS ('it''s ' || n::text) STORED, seq serial)",
    "uuid key": f"CREATE TABLE t (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), {COLUMNS}, seq serial)",
    "caseless collation": f"""CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
                              CREATE TABLE t ({COLUMNS}, id text COLLATE caseless NOT NULL GENERATED ALWAYS
                                  AS ({CASES}) STORED, seq serial);
                              CREATE UNIQUE INDEX ON t (id COLLATE "C")""",
    "no key": f"CREATE TABLE t ({COLUMNS}, seq serial)",
    "view": f"CREATE TABLE base ({SERIAL}); CREATE VIEW t AS TABLE base",
}
OLD, NEW = [*range(1, 21)], [21, 22]    # the rows before and after the call


class Cell:
    """A schema with one table that has the OLD rows, and a session of its owner."""

    def __init__(self, pg, session, definition):
        self.pg, self.session = pg, session
        pg.execute("DROP SCHEMA bob CASCADE; DELETE FROM outbox.vacated_name; CREATE SCHEMA bob AUTHORIZATION bob")
        session.execute(definition)
        self.table = '''"Odd ""Name'"''' if "Odd" in definition else "t"
        self.insert(OLD)
        self.start = pg.value("SELECT coalesce(max(id), 0) FROM outbox.event")

    def insert(self, numbers):
        self.session.execute(f"INSERT INTO {self.table} (n, payload)"
                             " SELECT n, jsonb_build_object('data', jsonb_build_object('n', n))"
                             " FROM unnest(%s::int[]) AS n", (numbers,))

    def call(self, function, *arguments):
        return self.session.execute(f"SELECT * FROM outbox.{function}(%s{', %s' * len(arguments)})",
                                    (self.table, *arguments)).fetchall()

    def published(self, member="n"):
        return [row.get(member) for row in roles.data(self.pg, f"id > {self.start}")]


def track(cell):
    assert cell.call("track") == cell.call("track")
    cell.insert(NEW)
    assert cell.published() == NEW


def alter_rule(cell):
    cell.call("track")
    for _ in range(2):
        cell.call("alter_rule", json.dumps({"enrich": {"rows": f"SELECT count(*) FROM {cell.table} WHERE n > 0"}}))
    cell.insert(NEW[:1])
    assert cell.published("rows") == NEW[:1]


def untrack(cell):
    cell.call("track")
    for _ in range(2):
        cell.call("untrack", True)
    cell.insert(NEW)
    assert cell.published() == []


def track_schema(cell):
    first, second = (dict(cell.session.execute("SELECT target::text, reason FROM outbox.track_schema('bob')")) for _ in range(2))
    assert None not in second.values()
    cell.insert(NEW)
    if not cell.published():
        return "skipped" if first[cell.table] else "wrong"
    assert cell.published() == NEW


def preview(cell):
    cell.call("track")
    cell.insert(NEW[:1])
    row, = roles.data(cell.pg, f"id > {cell.start}")
    for _ in range(2):
        assert [event[4]["data"] for event in cell.call("preview", "insert", None, json.dumps(row))] == [row]


def backfill(cell):
    cell.call("track")
    for _ in range(2):
        jobs.wait(cell.pg, cell.call("backfill", '{"relay": "sink"}')[0][0], timeout=30)
    assert sorted(cell.published()) == sorted(OLD * 2)


def reconcile(cell):
    cell.call("track", '{"entity": "e%d"}' % cell.pg.value("SELECT txid_current()"))
    for _ in range(2):
        cell.call("reconcile", "2000-01-01")
    assert sorted(cell.published()) == OLD


def adopt(cell):
    for _ in range(2):
        cell.call("adopt", '{"columns": {"event_id": null}}')
    cell.insert(NEW)
    assert cell.published() == OLD + NEW


def contract(cell):
    prefix = f"c{cell.pg.value('SELECT txid_current()')}"
    for _ in range(2):
        cell.call("track", json.dumps({"contract": "versioned", "prefix": prefix}))
    cell.insert(NEW)
    events = cell.pg.execute("SELECT schema_version, payload FROM outbox.event WHERE id > %s", (cell.start,))
    assert [version for version, _ in events] == ["1", "1"]
    schemas.validator(cell.pg, f"{prefix}.created", 1).validate(events[0][1])


def trace_row(cell):
    cell.pg.execute("GRANT EXECUTE ON FUNCTION outbox.trace_row TO bob")
    cell.call("track", '{"entity": "e%d"}' % cell.pg.value("SELECT txid_current()"))
    cell.insert(NEW)
    event_id, key = cell.pg.execute("SELECT event_id, entity_id FROM outbox.event WHERE id > %s ORDER BY id", (cell.start,))[0]
    for _ in range(2):
        assert [row[0] for row in cell.call("trace_row", key)] == [event_id]


FUNCTIONS = [track, alter_rule, untrack, track_schema, preview, backfill, reconcile, adopt, contract, trace_row]
NAMES = [function.__name__ for function in FUNCTIONS]
# `contract` stands for these. The last one only asks where the table is stored.
INTERNAL = {"captured_types_of", "payload_columns", "payload_schema", "record_contract", "schema_or_warning", "free_disk_space",
            "is_compatibility_view", "is_hypertable"}

# Every other cell works.
EXCEPTIONS = {
    **{("with children", name): "warned" for name in NAMES},
    **{("no key", name): "refused" for name in NAMES if name != "adopt"},
    **{("view", name): "refused" for name in NAMES if name != "track_schema"},
    ("no key", "track_schema"): "skipped",
    ("check on marker", "adopt"): "refused",
}


def outcome(pg, definition, function):
    warnings = []
    with pg.connect(user="bob") as session:
        session.add_notice_handler(lambda notice: notice.severity == "WARNING" and warnings.append(notice))
        cell = Cell(pg, session, definition)
        try:
            return function(cell) or ("warned" if warnings else "works")
        except AssertionError as error:
            return f"WRONG: {error}"
        except psycopg.Error as error:
            cell.insert([99])   # a refusal leaves the table usable
            return "refused" if error.diag.message_hint and not error.sqlstate.startswith("XX") else f"UNCLEAR: {error}"


def test_every_function_works_on_every_table_or_says_why_not(with_roles, note):
    cells = {(shape, function.__name__): outcome(with_roles, definition, function)
             for shape, definition in SHAPES.items() for function in FUNCTIONS}
    note(matrix.table(cells))
    assert {cell: result for cell, result in cells.items() if result != "works"} == EXCEPTIONS


def test_the_matrix_has_every_function_that_takes_a_table(brokerless):
    names = brokerless.execute("SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace"
                               " AND proargtypes::regtype[] && '{regclass, regnamespace}'")
    assert {name for name, in names} - INTERNAL == set(NAMES) - {"contract"}
