"""Without event triggers, a migration neither fails a write, nor stops capture, nor publishes a hidden column."""

import threading

import pytest

from harness import sql_edition
from harness.sql_edition import call, restore, take, warnings_of
from harness.waiting import wait_until

TABLE = "CREATE TABLE {0} (gone int, id serial PRIMARY KEY, a text DEFAULT 'a', secret text DEFAULT 'SECRET', z text DEFAULT 'z')"
# The steps, and the columns that "exclude" publishes afterwards.
MIGRATIONS = [
    (["ADD b int"], "id a z b"),
    (["DROP a"], "id z"),
    (["ALTER a TYPE varchar", "ALTER id TYPE bigint"], "id a z"),
    (["RENAME z TO y"], "id a y"),
    (["RENAME secret TO b", "ALTER b TYPE varchar(9)"], "id a z"),
    (["RENAME secret TO b", "ADD secret text DEFAULT 'SECRET'"], "id a z"),
    (["DROP secret", "ADD secret text DEFAULT 'SECRET'"], "id a z"),
    (["RENAME secret TO b", "RENAME a TO secret", "RENAME b TO a"], "id z"),
    (["DROP a", "RENAME secret TO a"], "id z"),
    (["DROP z", "RENAME secret TO z"], "id a"),
    (["DROP a", "RENAME secret TO a", "RENAME z TO secret", "ADD z text"], "id z"),     # the original names, in their order
]
RULES = [{"exclude": ["secret"]}, pytest.param({"columns": ["id", "a", "z"]}, marks=pytest.mark.long)]


@pytest.fixture
def pg(make_server):
    return sql_edition.install(sql_edition.stock_server(make_server))


@pytest.fixture
def ann(pg):
    with pg.connect(user="ann") as session:
        yield session


def create(session, table, rule=RULES[0], partitioned=False):
    partition = f" PARTITION BY LIST (id); CREATE TABLE {table}_part PARTITION OF {table} DEFAULT" if partitioned else ""
    session.execute(f"{TABLE.format(table)}{partition}; ALTER TABLE {table} DROP gone; {call('track', table, rule)}")


def migrate(session, table, steps):
    session.execute("".join(f"ALTER TABLE {table} {step};" for step in steps))


def published(session, table):
    """The columns in the events of two new rows. After a migration, the first one has the function rewritten."""
    session.execute(f"INSERT INTO {table} (id) VALUES (DEFAULT), (DEFAULT)")
    first, second = take(session)
    assert list(first) == list(second) and "SECRET" not in str([first, second])
    return " ".join(first)


@pytest.mark.parametrize("rule", RULES)
def test_a_hidden_column_stays_hidden_from_an_old_snapshot_and_in_a_restored_copy(pg, ann, rule):
    tables = {f"t{number}" + "_part" * (number % 2): migration for number, migration in enumerate(MIGRATIONS)}
    with pg.connect(user="ann") as old:
        for table in tables:
            create(ann, table.removesuffix("_part"), rule, partitioned=table.endswith("_part"))
            assert published(old, table) == "id a z"
        old.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        for table, (steps, _) in tables.items():
            migrate(ann, table.removesuffix("_part"), steps)
        with restore(pg) as copy:
            for table, (steps, expected) in tables.items():
                found = published(old, table)
                assert found == published(copy, table) and ("columns" in rule or found == expected), steps
        old.execute("COMMIT")
        assert [published(old, table) for table in tables] == [published(ann, table) for table in tables]
    assert "could not update" not in pg.log_text()


def test_a_copy_is_exact_if_the_script_ran_after_the_migration_and_follows_later_ones(pg, ann):
    create(ann, "t")
    migrate(ann, "t", ["DROP a", "RENAME secret TO a", "RENAME TO u"])
    ann.execute(sql_edition.SCRIPT)
    with restore(pg) as copy:
        assert published(copy, "u") == "id z"
        migrate(copy, "u", ["RENAME a TO b", "ADD secret text DEFAULT 'SECRET'"])
        assert published(copy, "u") == "id z"
    assert "WARNING" not in pg.log_text()


def test_pending_trigger_events_only_postpone_the_marks(pg, ann):
    ann.execute(f"""{TABLE.format('t')}; ALTER TABLE t ADD FOREIGN KEY (gone) REFERENCES t INITIALLY DEFERRED;
                    INSERT INTO t VALUES (1); {call('track', 't', RULES[0])}""")
    ann.execute(call("alter_rule", "t", {}))
    migrate(ann, "t", ["RENAME secret TO b"])
    with restore(pg) as copy:
        assert published(copy, "t") == "gone id a z"


def test_an_old_snapshot_can_write_after_a_type_was_replaced_and_the_table_was_tracked(pg, ann):
    ann.execute("CREATE TYPE mood AS ENUM ('low'); CREATE TABLE t (id serial PRIMARY KEY, mood mood DEFAULT 'low', secret text)")
    with pg.connect(user="ann") as old:
        old.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1")
        ann.execute(f"""{call('track', 't', RULES[0])}; CREATE TYPE newer AS ENUM ('low'); ALTER TABLE t RENAME secret TO b;
                        ALTER TABLE t ALTER mood DROP DEFAULT, ALTER mood TYPE newer USING NULL; DROP TYPE mood""")
        old.execute("INSERT INTO t VALUES (1, 'low'); COMMIT; INSERT INTO t VALUES (2, 'low'), (3, 'low')")
    assert take(ann) == [{"id": number, "mood": "low"} for number in (1, 2, 3)]


@pytest.mark.core
def test_a_replaced_column_gets_one_warning_per_transaction_and_a_copy_of_a_hidden_one_is_hidden(ann):
    details = []
    ann.add_notice_handler(lambda notice: details.append(notice.message_detail))
    create(ann, "listed", {"columns": ["id", "a"], "workspace_id": "z"})
    migrate(ann, "listed", ["DROP a"])
    assert (published(ann, "listed"), details) == ("id", [])
    migrate(ann, "listed", ["ADD a text", "DROP z, ADD z text"])
    assert published(ann, "listed") == "id"
    create(ann, "t")
    migrate(ann, "t", ["ADD secret_new text", "ADD password text", "ADD words text GENERATED ALWAYS AS (secret) STORED",
                       "ADD secretary text GENERATED ALWAYS AS (a) STORED"])
    assert published(ann, "t") == "id a z secretary"
    assert [detail.split(": ")[1] for detail in details if detail] == ["z, a."]
    ann.execute(call("alter_rule", "listed", {"columns": ["id", "a"]}))
    details.clear()
    assert (published(ann, "listed"), details) == ("id a", [])


def test_a_restore_that_reorders_inherited_columns_keeps_them_apart(pg, ann):
    ann.execute("CREATE TABLE parent (id serial)")
    for table in "same", "renamed":
        ann.execute(f"CREATE TABLE {table} (a text, secret text DEFAULT 'SECRET', PRIMARY KEY (id)) INHERITS (parent)")
    ann.execute(f"ALTER TABLE parent ADD b text; {call('track', 'same', RULES[0])}; {call('track', 'renamed', RULES[0])}")
    with restore(pg) as copy:
        migrate(copy, "renamed", ["RENAME secret TO c"])
        assert (published(copy, "same"), published(copy, "renamed")) == ("id b a", "id b a")


def test_an_old_snapshot_does_not_decide_on_a_new_key(pg, ann):
    create(ann, "t")
    with pg.connect(user="ann") as old:
        old.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        migrate(ann, "t", ["DROP id, ADD PRIMARY KEY (a)"])
        old.execute("INSERT INTO t VALUES ('first'); COMMIT")
    ann.execute("INSERT INTO t VALUES ('second')")
    assert take(ann, "entity_id")[1] == "second"


def catalog_scans(session, table):
    """Those that 100 more rows cost, once the session has settled on its plans."""
    totals = []
    with session.transaction():
        for rows in 100, 50, 25, 125:
            session.execute(f"INSERT INTO {table} SELECT FROM generate_series(1, {rows})")
            totals += session.execute("SELECT sum(seq_scan + idx_scan) FROM pg_stat_xact_sys_tables", prepare=True).fetchone()
    return (totals[3] - totals[2]) - (totals[2] - totals[1])


def test_a_row_reads_no_catalog_and_no_writer_waits_for_the_rewrite(pg, ann):
    create(ann, "t")
    assert catalog_scans(ann, "t") == 0
    ann.execute("CREATE TYPE mood AS ENUM (); ALTER TABLE t ADD mood mood; ALTER TABLE t RENAME secret TO b")
    with pg.connect(user="ann") as rewriter:
        rewriter.execute("BEGIN; INSERT INTO t DEFAULT VALUES")
        ann.execute("SET statement_timeout = '20s'")
        assert catalog_scans(ann, "t") == 0
        rewriter.execute("ROLLBACK")
    assert catalog_scans(ann, "t") == 0
    events = take(ann)
    assert len(events) == 900 and "SECRET" not in str(events) and "WARNING" not in pg.log_text()


def test_a_lost_key_warns_and_a_cloned_or_dropped_table_harms_no_other(ann):
    warnings = warnings_of(ann)
    create(ann, "t")
    ann.execute("ALTER TABLE t DROP id, ADD PRIMARY KEY (a); INSERT INTO t DEFAULT VALUES")
    ann.execute("ALTER TABLE t DROP a, ADD PRIMARY KEY (secret); DELETE FROM t")
    ann.execute(f"ALTER TABLE t ADD id int; {call('alter_rule', 't', {'entity_id': 'id'})}; INSERT INTO t (id) VALUES (5)")
    assert take(ann, "entity_id") == ["a", None, "5"]
    assert warnings == 2 * ["rule of table public.t could not follow a migration"]

    ann.execute("DROP TABLE t")
    create(ann, "u")
    ((trigger,),) = ann.execute("SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname = '!outbox_capture'")
    ann.execute(f"CREATE TABLE clone (LIKE u INCLUDING ALL); {trigger.replace('public.u', 'clone')}")
    assert published(ann, "clone") == "id a z" and "another table uses it too" in warnings[-1]
    ann.execute(call("track", "clone", {"entity": "clone", "columns": ["id"]}))
    assert (published(ann, "clone"), published(ann, "u")) == ("id", "id a z")
    assert ann.execute("SELECT count(*) FROM pg_proc WHERE proname ~ '^capture_[0-9a-f]{12}$'").fetchone() == (2,)


@pytest.mark.long
def test_busy_writers_lose_no_event_to_migrations_rules_and_updates(pg, ann):
    def write(isolation):
        with pg.connect(user="ann") as session:
            while not done.is_set():
                session.execute(f"BEGIN ISOLATION LEVEL {isolation}; SELECT pg_sleep(0.002); INSERT INTO t DEFAULT VALUES; COMMIT")
        finished.append(isolation)

    create(ann, "t")
    done, finished, name = threading.Event(), [], "secret"
    for isolation in 2 * ["READ COMMITTED", "REPEATABLE READ"]:
        threading.Thread(target=write, args=(isolation,), daemon=True).start()
    for number in range(60):
        migrate(ann, "t", [f"RENAME {name} TO s{number}", "DROP a", f"ADD a {['int', 'text'][number % 2]}"])
        name = f"s{number}"
        ann.execute([sql_edition.SCRIPT, call("alter_rule", "t", {"prefix": name}), "SELECT pg_sleep(0.2)"][number % 3])
    done.set()
    wait_until(lambda: len(finished) == 4, 10)
    events = take(ann)
    assert len(events) == pg.value("SELECT count(*) FROM t") and "SECRET" not in str(events)
    assert "WARNING" not in pg.log_text()


def test_a_flag_or_a_time_is_no_secret(ann):
    warnings = warnings_of(ann)
    ann.execute("CREATE DOMAIN flag AS boolean; CREATE TABLE t (id serial PRIMARY KEY, is_secret flag); SELECT outbox.track('t')")
    migrate(ann, "t", ["ADD has_password boolean", "ADD last_token timestamptz[]"])
    assert (published(ann, "t"), warnings) == ("id is_secret has_password last_token", [])


@pytest.mark.parametrize("write, events", [
    ("UPDATE t SET n = NULL", [{"data": {"id": 1, "n": None}, "previous_attributes": {"n": "default"}}]),
    ("UPDATE t SET id = id", []),
    ("DELETE FROM t", [{"data": {"id": 1, "n": "default"}, "previous_attributes": {}}])], ids=["update", "no change", "delete"])
def test_the_first_write_sees_the_default_of_a_column_that_the_stored_row_lacks(ann, write, events):
    ann.execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); SELECT outbox.track('t')")
    ann.execute(f"ALTER TABLE t ADD n text DEFAULT 'default'; {write}")
    assert take(ann, "payload") == events


def test_recording_each_migration_hides_a_renamed_copy_and_waits_for_a_replaced_key(ann):
    create(ann, "t", {"exclude": ["secret"], "entity_id": "a", "ordering_key": "z"})
    for steps in (["ADD tmp text DEFAULT 'SECRET'"], ["DROP secret", "RENAME tmp TO secret_text"], ["DROP a, DROP z"],
                  ["ADD a text DEFAULT 'a2', ADD z text DEFAULT 'z2'"]):
        migrate(ann, "t", steps)
        ann.execute("SELECT outbox.record_migration()")
    ann.execute("INSERT INTO t DEFAULT VALUES")
    (event,) = take(ann, "json_build_array(entity_id, ordering_key, payload -> 'data')")
    assert event == ["a2", "z2", {"id": 1, "a": "a2", "z": "z2"}]


def test_the_warnings_after_a_migration_wait_for_no_table(pg, ann):
    warnings = warnings_of(ann)
    for table in "locked", "t":
        create(ann, table)
        migrate(ann, table, ["DROP id, ADD PRIMARY KEY (a)"])
    with pg.connect(user="ann", autocommit=False) as other:
        other.execute("LOCK locked")
        ann.execute("SELECT outbox.record_migration(), outbox.warn_of_rules()")
    assert warnings == ["rule of table public.t could not follow a migration"]
