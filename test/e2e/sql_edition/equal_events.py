"""The same statements give the same rules, errors and events in the SQL edition and in the extension."""

import itertools
import json
import random
from collections import Counter

import pytest
from psycopg.sql import quote

from harness import seeds, session_settings
from harness.editions import side_by_side
from harness.sql_edition import call
from harness.trigger_cases import ISSUE_CHANGES, ISSUES, RULES, SOFT_DELETE_COLUMNS

OWN_TYPES = """CREATE TYPE mood AS ENUM ('low', 'a "b"', 'NULL'); CREATE TYPE pair AS (n int, mood mood);
               CREATE DOMAIN amount AS bigint; CREATE DOMAIN flag AS boolean; CREATE DOMAIN raised_flag AS flag DEFAULT true"""
VALUES = {
    "int": ["0", "7", "-1"], "bigint": ["0", "9007199254740993"], "numeric": ["1.0", "1.00", "NaN"], "boolean": ["t", "f"],
    "float8": ["0", "-0", "0.30000000000000004"], "text": ["", 'é "q" \\', "a\nb"], "char(3)": ["a", "ab"], "bytea": ["\\x00ff"],
    "uuid": ["0" * 32, "f" * 32], "timestamptz": ["2024-01-02 03:04:05.6+02", "infinity"], "date": ["2024-03-04", "1970-01-01"],
    "interval": ["1 day", "24 hours"], "tstzrange": ["[2024-01-01 00:00+00,)", "empty"], "jsonb": ["null", '{"a": [1.0]}', '"s"'],
    "json": ['{"b":1,"b":2}', "null"], "int[]": ["{1}", "{}"], "mood": ["low", 'a "b"'], "amount": ["0", "5"],
    "mood[]": ['{low,"NULL"}', "{}"], "pair": ["(1,low)", "(,)"], "pair[]": ['{"(1,low)"}'], "point": ["(1,2)", "(1,3)"],
    "bigint[]": ["{9007199254740993}", "{{1},{2}}"],
}
# Those that the generated code or the defaults of a rule could confuse.
NAMES = ["deleted_at", "workspace_id", "project_id", "initiator_id", "data", "event_type", "new", "loop", "found", "Mixed Case",
         "payload", "event_id", "a'b\"c\\", "$$ %s $1", "x\n-- Tracking: y"]


@pytest.fixture
def both(start_installed):
    with side_by_side(start_installed) as editions:
        editions.run(OWN_TYPES)
        yield editions


def quoted(name):
    return '"' + name.replace('"', '""') + '"'


class RandomTable:
    """Its key is never dropped, which only the extension can refuse."""

    def __init__(self, both, rng, name):
        self.both, self.rng, self.name, self.key = both, rng, name, "id"
        self.numbers = itertools.count(1)
        self.types = {column: rng.choice(list(VALUES)) for column in rng.sample(NAMES, 6)}
        columns = [f"{quoted(column)} {kind}" for column, kind in self.types.items()] + ["id int PRIMARY KEY", "team int DEFAULT 3"]
        self.is_partitioned = rng.random() < 0.3
        if self.is_partitioned:
            both.run(f"""CREATE TABLE {name} ({', '.join(columns)}) PARTITION BY HASH (id);
                CREATE TABLE {name}_0 PARTITION OF {name} FOR VALUES WITH (MODULUS 2, REMAINDER 0);
                CREATE TABLE {name}_1 (gone int, {', '.join(reversed(columns))}); ALTER TABLE {name}_1 DROP gone;
                ALTER TABLE {name} ATTACH PARTITION {name}_1 FOR VALUES WITH (MODULUS 2, REMAINDER 1)""")
        else:
            both.run(f"CREATE TABLE {name} ({', '.join(columns)})")
        while isinstance(both.attempt(call("track", name, self._rule(0.3))), str):
            pass

    def _some(self):
        return self.rng.sample(list(self.types), self.rng.randint(1, 3))

    def _rule(self, share):
        choice = self.rng.choice
        keys = {
            "entity": f"{self.name}'s", "prefix": "a.b", "schema_version": choice([2, "1.0"]), "numbers": "string",
            "verbs": {choice(["insert", "update", "delete", "truncate"]): choice([None, "done"])},
            "entity_id": ["team", self.key], "ordering_key": choice(["team", [self.key, "team"]]), "watch": self._some(),
            "ignore": self._some(), "excluded_changes": True, "soft_delete": self._some()[0], "workspace_id": self._some()[0],
            "project_id": None, "initiator_id": self._some(), "initiator_id_setting": "app.person",
            "initiator_type_setting": ["app.unset", "app.kind"], "coalesce": choice([True, None]),
            "mask": {self._some()[0]: choice(["null", "redact", "sha256"])}, "condition": choice([None, f"{self.key} % 4 > 0"]),
            "variant": f"CASE WHEN (coalesce($1, $2)).{self.key} % 2 = 0 THEN 'even' END", "enrich": {"was": f"$2.{self.key}"},
        }
        hiding = choice([{}, {"columns": self._some(), "exclude": None}, *2 * [{"columns": None, "exclude": self._some()}]])
        return hiding | {key: value for key, value in keys.items() if self.rng.random() < share}

    def _value(self, column):
        return quote(self.rng.choice([None, *VALUES[self.types[column]]]))

    def _insert(self):
        return (f"INSERT INTO {self.name} ({self.key}, {', '.join(map(quoted, self.types))})"
                f" VALUES ({next(self.numbers)}, {', '.join(map(self._value, self.types))})")

    def set_rule(self):
        """After a rename, each edition spells the rule's SQL in its own way."""
        self.both.attempt(call(self.rng.choice(["track", "alter_rule"]), self.name, self._rule(0.15))
                          + " - '{condition, variant, enrich}'::text[]")

    def write(self):
        choice = self.rng.choice
        update = f"UPDATE {self.name} SET " + ", ".join(f"{quoted(column)} = {self._value(column)}" for column in self._some())
        delete = f"DELETE FROM {self.name} WHERE {self.key} % 3 = {self.rng.randrange(3)}"
        (statement,) = self.rng.choices([self._insert(), update, delete, f"TRUNCATE {self.name}"], [10, 15, 3, 1])
        self.both.run(f"""BEGIN; SET LOCAL app.person = '{choice(['', 'cy'])}'; SET LOCAL app.kind = '{choice(['', 'JOB'])}';
            SET LOCAL outbox.initiator_anonymous = {choice(['on', 'off'])}; {statement}; {choice(9 * ['COMMIT'] + ['ROLLBACK'])}""")

    def migrate(self):
        (a, b), new, kind = self.rng.sample(list(self.types), 2), f"c{next(self.numbers)}", self.rng.choice(list(VALUES))
        steps = self.rng.choice([
            [(self._add, new, kind)], [(self._rename, a, new)], [(self._retype, a, kind)], [(self._rename_key_and_table, new)],
            [(self._drop, a), (self._add, new, kind)], [(self._add, new, kind), (self._drop, new)],
            [(self._show_names,), (self._drop, a), (self._add, a, kind)],
            [(self._show_names,), (self._rename, a, new), (self.write,), (self._add, a, kind)],
            [(self._show_names,), (self._rename, a, new), (self._rename, b, a), (self._rename, new, b)],
        ])
        for step, *arguments in steps:
            step(*arguments)
        if steps[0] == (self._show_names,):
            self._show_names()

    def _show_names(self):
        """A documented difference: the SQL edition knows only the names that a committed write has seen."""
        self.both.run(self._insert())

    def _add(self, column, kind):
        self.both.run(f"ALTER TABLE {self.name} ADD {quoted(column)} {kind}")
        self.types[column] = kind

    def _drop(self, column):
        self.both.run(f"ALTER TABLE {self.name} DROP {quoted(column)}")
        del self.types[column]

    def _rename(self, column, name):
        self.both.run(f"ALTER TABLE {self.name} RENAME {quoted(column)} TO {quoted(name)}")
        self.types[name] = self.types.pop(column)

    def _retype(self, column, kind):
        self.both.run(f"ALTER TABLE {self.name} ALTER {quoted(column)} TYPE {kind} USING NULL")
        self.types[column] = kind

    def _rename_key_and_table(self, name):
        self.both.run(f"ALTER TABLE {self.name} RENAME {self.key} TO {name}; ALTER TABLE {self.name} RENAME TO {self.name}x")
        self.key, self.name = name, f"{self.name}x"


@pytest.mark.parametrize("tables", [3, pytest.param(100, marks=pytest.mark.long)])
@pytest.mark.core
def test_random_rules_writes_and_migrations_give_equal_events(both, tables, note):
    seed = seeds.chosen()
    rng, counts = random.Random(seed), Counter()
    for number in range(tables):
        table = RandomTable(both, rng, f"t{number}")
        settings = session_settings.random_settings(rng, "C.UTF-8")
        for session in both.sessions:
            session_settings.apply(session, settings | {"search_path": "public"})
        for action in rng.choices([table.write, table.migrate, table.set_rule], [30, 6, 1], k=40):
            action()
            both.compare(in_any_order=table.is_partitioned)     # one partition has another order of columns
            counts[action.__name__] += 1
        both.run(f"DROP TABLE {table.name}")
    assert both.compared > 0
    note(f"{both.compared} equal events after {dict(counts)}, SEED={seed}")


def test_initiators_and_soft_deletes_are_equal(both):
    for number, rule in enumerate(RULES):
        both.run(f"CREATE TABLE issues_{number} {ISSUES}; {call('track', f'issues_{number}', rule)}")
        both.run(ISSUE_CHANGES.format(f"issues_{number}"))
    for number, (definition, states) in enumerate(SOFT_DELETE_COLUMNS.items()):
        table = f"soft_{number}"
        both.run(f"CREATE TABLE {table} (id int PRIMARY KEY, deleted_at {definition}); SELECT outbox.track('{table}')")
        rows = ", ".join(f"({row}, {quote(state)})" for row, state in enumerate(states))
        for state in states:
            both.run(f"INSERT INTO {table} VALUES {rows}; UPDATE {table} SET deleted_at = {quote(state)}; DELETE FROM {table}")
    both.compare()
    assert both.compared > 500


@pytest.mark.parametrize("rule", [{}, {"coalesce": True}])
def test_a_change_that_json_does_not_show_is_an_update(both, rule):
    both.run("CREATE TABLE t (id int PRIMARY KEY, a int[], j jsonb); INSERT INTO t VALUES (1, '{1}')")
    both.run(call("track", "t", rule))
    both.run("UPDATE t SET a = '[0:0]={1}'")
    both.run("UPDATE t SET j = 'null'")
    both.compare()
    assert both.compared == 2


def test_events_leave_lastval_alone(both):
    """Doctrine and PDO take it for the ID of the new row."""
    both.run("CREATE TABLE t (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int); SELECT outbox.track('t')")
    for last in 50, 2 ** 63 - 1:
        for sql in (f"ALTER TABLE t ALTER id RESTART {last - 1}, ADD n{last} int; INSERT INTO t (n) VALUES (1), (1)",
                    "UPDATE t SET n = 2", "SELECT outbox.emit('a', '1')", "DELETE FROM t", "TRUNCATE t"):
            both.run(sql)
            assert both.attempt("SELECT lastval()") == [(last,)]


BAD_RULES = [
    [], {"exlude": []}, {"entity": None}, {"entity": ""}, {"entity": "x" * 250}, {"entity_id": []}, {"columns": []},
    {"exclude": {"a": 1}}, {"exclude": [["a"]]}, {"exclude": [None]}, {"exclude": ["a", "A"]}, {"exclude": "gone"},
    {"exclude": "bb"}, {"exclude": ["id", "a", "Bb", "bB"]}, {"soft_delete": ["a"]}, {"columns": "a", "exclude": "id"},
    {"numbers": 1}, {"watch": "a", "ignore": "a"}, {"excluded_changes": True}, {"verbs": None}, {"verbs": {"upsert": "x"}},
    {"mask": {"id": "null"}}, {"mask": {"a": "md5"}}, {"mask": {"gone": "null"}}, {"mask": ["a"]}, {"condition": 1},
    {"condition": "gone"}, {"condition": "id"}, {"condition": "now() > '2020-01-01'"}, {"condition": "t IS NULL"},
    {"condition": "id >"}, {"variant": "random()"}, {"variant": "generate_series(1, 2)"}, {"variant": "SELECT x FROM gone"},
    {"variant": "$1.gone"}, {"enrich": {"a": "1"}}, {"enrich": {"": "1"}}, {"enrich": {"b": 1}},
    {"coalesce": True, "entity_id": "a"}, {"coalesce": 7}, {"lists": []}, {"lists": {"l": {"table": "keyless", "key": "id"}}},
    *({"lists": {"l": {"table": "keyless", "key": "id", "value": "id"} | change}} for change in (
        {"table": "gone"}, {"table": "v"}, {"key": "gone"}, {"table": "t", "key": "a"}, {"table": "t", "key": ["id", "a"]},
        {"table": "t", "mask": {"a": "null"}}, {"other": 1}, {"condition": "gone"})),
    {"verbs": {"insert": 1}}, {"verbs": dict.fromkeys(["insert", "update", "delete"])}, {"initiator_id_setting": []},
]
BAD_CALLS = [
    "track(NULL)", "track('t', NULL)", "track('v')", "track('keyless')", "track('part')", "track('temporary')", "track(1)",
    "track('outbox.event')", "untrack('keyless')", "untrack('part')", "alter_rule('keyless', '{}')", "alter_rule('parent', '1')",
    "grant_access(NULL, 'backup')", "grant_access('ann', 'backup', NULL)", "grant_access('ann', 'all')",
    f"emit('a', '[{','.join(2000 * ['1e100000'])}]')", "emit('a', to_jsonb(repeat('x', 17000000)))",
    "track('t', jsonb_build_object('initiator_id_setting', ARRAY(SELECT 'a.b' || generate_series(1, 80000))))",
    "emit(NULL, '1')", "emit('a', NULL)", "emit('', '1')", "emit('a', '1', entity_id => '1')",
    *(f"emit('a', '1', headers => '{headers}')" for headers in (
        "[]", '{"": 1}', '{"a": null}', '{"a": 0.12345678901234567890}', '{"a": 1e999}', json.dumps({"a": "x" * 4090}))),
]


def test_calls_have_equal_signatures_results_and_errors(both):
    assert len(both.attempt("""SELECT proname, pg_get_function_arguments(oid), pg_get_function_result(oid) FROM pg_proc
                                WHERE proname IN ('track', 'untrack', 'alter_rule', 'emit', 'flush', 'schedule', 'grant_access')
                                ORDER BY 1""")) == 7
    both.run("""CREATE TABLE t (id int NOT NULL UNIQUE, a text UNIQUE, "Bb" int, "bB" int); CREATE VIEW v AS TABLE t;
                CREATE TABLE keyless (id int UNIQUE); CREATE TEMP TABLE temporary (id int PRIMARY KEY);
                CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF parent DEFAULT;
                SELECT outbox.track('parent'), outbox.untrack('t', if_exists => true)""")
    for sql in [call("track", "t", rule) for rule in BAD_RULES] + [f"SELECT outbox.{bad}" for bad in BAD_CALLS]:
        assert isinstance(both.attempt(sql), str), sql
    ((rule,),) = both.attempt(call("track", "t", {"exclude": 'A, "Bb"', "verbs": {"INSERT": "added"}, "coalesce": False}))
    assert both.attempt(call("track", "t", rule)) == [(rule,)]
    both.run(call("alter_rule", "t", {"entity_id": "a", "verbs": {"Insert": "made"}}))
    assert len(both.attempt("SELECT * FROM outbox.rules ORDER BY target::text")) == 2
    assert both.attempt("INSERT INTO t VALUES (1)") == "23502"
    both.run(2 * """SELECT outbox.emit('a', '{"n": 1.0}', 'b', 'c', 'd', 'e', 'f', 'g', 'h', 'i',
                                       '{"n": 0.1, "s": "", "outbox-partial": true, "x-death": []}', md5('')::uuid);""")
    both.run("SELECT outbox.emit('a', 'null'), outbox.untrack('t'); INSERT INTO t VALUES (1); TRUNCATE part")
    both.compare()
    assert both.compared == 2
