"""A dump that follows a migration, with no write in between, publishes no hidden column when it is restored."""

import random
from typing import NamedTuple

import pytest

from harness import sql_edition
from harness.sql_edition import call, restore, take, warnings_of

EXCLUDED = {"exclude": ["secret"], "workspace_id": "a"}
LISTED = {"columns": ["id", "a"], "ordering_key": "a"}
KEY, A, SECRET = "id text PRIMARY KEY DEFAULT random()", "a text DEFAULT 'a'", "secret text DEFAULT 'SECRET'"
TABLE = f"CREATE TABLE @ (gone int, {KEY}, {A}, {SECRET}); ALTER TABLE @ DROP gone;"
WRITE = "INSERT INTO @ DEFAULT VALUES;"
# A restore moves the column that the parent got last before the child's own one.
CHILD = f"""CREATE TABLE @_parent ({KEY}); CREATE TABLE @ ({A}, PRIMARY KEY (id)) INHERITS (@_parent);
            ALTER TABLE @ ADD {SECRET}; ALTER TABLE @_parent ADD inherited text;"""


def track(rule):
    return call("track", "@", rule) + ";"


def of_bob(tables):
    return f"SET ROLE bob; {tables} GRANT ALL ON @ TO ann; SET ROLE ann;"


class Kind(NamedTuple):
    setup: str
    has_marks: bool = True      # on its published columns


KINDS = {
    "excluded": Kind(TABLE + track(EXCLUDED)),
    "listed": Kind(TABLE + track(LISTED)),
    "masked": Kind(TABLE + track({"mask": {"secret": "redact"}})),
    "own_option": Kind(TABLE + "ALTER TABLE @ ALTER secret SET (n_distinct_inherited = 5);" + track(EXCLUDED)),
    "automatic": Kind(f"CREATE TABLE @ ({KEY}, {A}); {track({})} ALTER TABLE @ ADD {SECRET}; {WRITE}"),
    "partitioned": Kind(f"""CREATE TABLE @ ({KEY}, {A}, {SECRET}) PARTITION BY LIST (id);
                            CREATE TABLE @_part PARTITION OF @ DEFAULT; {track(EXCLUDED)}"""),
    "child": Kind(CHILD + track(EXCLUDED)),
    "both_added": Kind(f"CREATE TABLE @ ({KEY}); {track({})} ALTER TABLE @ ADD {A}, ADD {SECRET}; {WRITE}", False),
    "pending": Kind(f"""{TABLE} ALTER TABLE @ ADD FOREIGN KEY (id) REFERENCES @ INITIALLY DEFERRED;
                        {WRITE} {track(EXCLUDED)}""", False),
    "bobs_listed": Kind(of_bob(TABLE) + track(LISTED), False),
    "bobs_child": Kind(of_bob(CHILD) + track(EXCLUDED), False),
}
RESET = "RESET (n_distinct, n_distinct_inherited)"
MIGRATIONS = [
    [],
    [f"ALTER a {RESET}"],
    [f"ALTER secret {RESET}", "DROP a", "RENAME secret TO a"],
    ["DROP a", "RENAME secret TO a", "ADD secret text"],
    ["DROP a", "RENAME secret TO a", "ADD secret int"],
    [f"ALTER secret {RESET}", "RENAME a TO b", "RENAME secret TO a", "RENAME b TO secret"],
]


@pytest.fixture
def pg(make_server):
    return sql_edition.install(sql_edition.stock_server(make_server))


def random_migration(chance):
    """With only three names, columns often take each other's."""
    names, steps = {"a", "secret"}, []
    for _ in range(chance.randint(1, 6)):
        free = {"a", "b", "secret"} - names
        choices = {f"ADD {new} text": {new} for new in free}
        for name in names:
            choices |= {f"DROP {name}": {name}, f"ALTER {name} TYPE varchar": set(), f"ALTER {name} {RESET}": set()}
            choices |= {f"RENAME {name} TO {new}": {name, new} for new in free}
        candidates = sorted(choices)
        steps += chance.choices(candidates, [3 if step.startswith("RENAME") else 1 for step in candidates])
        names ^= choices[steps[-1]]
    return steps


def columns_of(session, table):
    return session.execute(f"""SELECT attname, atttypid FROM pg_attribute
                                WHERE attrelid = '{table}'::regclass AND attnum > 0 AND attislocal AND NOT attisdropped
                                ORDER BY attnum""").fetchall()


def prepare(session, table, setup, steps):
    """Returns whether the table has the same names and types after the migration."""
    session.execute(f"SET outbox.on_unsupported = warn; SET ROLE ann; {setup.replace('@', table)} RESET ROLE")
    before = columns_of(session, table)
    session.execute("".join(f"ALTER TABLE {table} {step};" for step in steps) + "TRUNCATE outbox.sql_edition_event")
    return columns_of(session, table) == before


def write(session, table):
    """The events of two rows. The first row has the function rewritten."""
    session.execute(2 * WRITE.replace("@", table))
    return take(session, "to_json(taken)")


def published(events):
    return [sorted(event["payload"]["data"]) for event in events]


@pytest.mark.parametrize("kinds, seeds", [
    pytest.param(["excluded", "listed", "automatic", "bobs_child"], 0, id="known"),
    pytest.param(KINDS, 50, marks=pytest.mark.long, id="seeded")])
def test_a_copy_publishes_no_hidden_column_and_warns_if_it_omits_another(pg, kinds, seeds):
    cases, faults = [], []
    with pg.connect() as source:
        for name in kinds:
            kind = KINDS[name]
            migrations = MIGRATIONS + [random_migration(random.Random(f"{name} {seed}")) for seed in range(seeds)]
            for number, steps in enumerate(migrations):
                looks_unchanged = prepare(source, f"{name}{number}", kind.setup, steps)
                if kind.has_marks or not steps or not looks_unchanged:      # otherwise the dump has no trace of the migration
                    cases.append((f"{name}{number}", steps))
        with restore(pg, "postgres") as copy:
            warnings = warnings_of(copy)
            for table, steps in cases:
                warnings.clear()
                expected, found = write(source, table), write(copy, table)
                assert len(found) == (0 if table.startswith("masked") else 2) and all(event["entity_id"] for event in found)
                if "SECRET" in str(expected + found):
                    faults.append(f"{table} leaks after {steps}")
                elif published(found) != published(expected) and not (steps and warnings):
                    faults.append(f"{table} publishes {published(found)} after {steps}")
    assert not faults, "\n".join(faults)
    assert "could not update" not in pg.log_text()


def test_a_suspect_is_no_key_and_is_omitted_until_the_table_is_tracked_again(pg):
    with pg.connect() as source:
        for kind in "own_option", "pending":
            prepare(source, kind, KINDS[kind].setup, ["DROP id CASCADE", "RENAME secret TO id", "ADD PRIMARY KEY (id)"])
        prepare(source, "t", KINDS["excluded"].setup, ["DROP secret", "ADD b text"])
    with restore(pg) as copy:
        notices = []
        copy.add_notice_handler(lambda notice: notices.append(f"{notice.message_detail} {notice.message_hint}"))
        copy.execute("INSERT INTO own_option DEFAULT VALUES; INSERT INTO pending DEFAULT VALUES")
        assert take(copy, "json_build_array(entity_id, payload -> 'data')") == [[None, {"a": "a"}]]
        assert "are left out: a, id." in notices[-1]
        assert published(write(copy, "t")) == 2 * [["a", "id"]]
        assert "are left out: b." in notices[-1] and "outbox.track()" in notices[-1]
        copy.execute(call("track", "t", {"include": "b", "workspace_id": "a"}))
        notices.clear()
        assert (published(write(copy, "t")), notices) == (2 * [["a", "b", "id"]], [])
        copy.execute("SELECT outbox.untrack(target) FROM outbox.rules")
        options = copy.execute("SELECT option FROM pg_attribute, unnest(attoptions) AS option WHERE option ^@ 'n_distinct'")
        assert options.fetchall() == [("n_distinct_inherited=5",)]
