"""The steps of docs/how-to/logical-replica.md, and what health() says when a subscription fails."""

import shutil
import sys

import psycopg
import pytest

from harness import processes, replicas, sources
from harness.replicas import catch_up, steps, wait_healthy, wait_problem
from harness.waiting import wait_until

TABLES = """CREATE TABLE issues (id int PRIMARY KEY, name text, updated_at timestamptz DEFAULT now());
            CREATE TABLE issue_labels (issue_id int REFERENCES issues, label_id int, PRIMARY KEY (issue_id, label_id));
            INSERT INTO issues VALUES (1, 'old', '2020-01-01'), (2, 'old', '2020-01-01'); INSERT INTO issue_labels VALUES (1, 7)"""


class Pair:
    """The source has no extension. Its tables belong to `plane`, which has the attributes of the master user on RDS."""

    def __init__(self, source, replica, tables=TABLES):
        self.source, self.replica = source, replica
        source.execute("ALTER ROLE plane CREATEROLE CREATEDB; GRANT CREATE ON DATABASE postgres TO plane;"
                       " CREATE ROLE rds_replication; GRANT rds_replication TO plane WITH ADMIN OPTION")
        sources.as_owner(source, tables)
        publish, create_owner, copy, subscribe, hand_over, enable, _ = steps("## Set up")
        self.subscribe = subscribe + (hand_over if replica.version_number() < 160000 else "") + enable
        sources.as_owner(source, publish)
        source.execute("ALTER ROLE relay REPLICATION")      # what rds_replication stands for
        self.on_replica(create_owner)
        environment = processes.environment(PATH=f"{source.bin}:/usr/bin:/bin", REPLICA=replica.dsn(user="app_owner"),
                                            SOURCE=f"{source.dsn(user='plane')} password={sources.PASSWORD}")
        processes.run(["bash", "-eo", "pipefail", "-c", copy], env=environment, cwd=source.directory)

    def on_replica(self, sql):
        replicas.run_step(self.source, self.replica, sql)

    def start(self):
        self.on_replica(self.subscribe)
        replicas.start_capture(self.source, self.replica)
        return self

    def events(self):
        catch_up(self.source)
        return self.replica.execute("SELECT event_type, entity_id, payload -> 'previous_attributes' FROM outbox.event ORDER BY id")


@pytest.fixture
def servers(make_server, start_installed):
    source = make_server(**replicas.SOURCE, shared_preload_libraries="")
    source.require_password("relay")
    replica = start_installed(**replicas.REPLICA)
    replica.execute("SELECT outbox.drop_relay('default')")
    return sources.open_source(source), replica


@pytest.fixture
def prepared(servers):
    return Pair(*servers)


@pytest.fixture
def pair(prepared):
    return prepared.start()


@pytest.mark.core
def test_the_copy_makes_no_events_but_a_backfill_does(pair):
    pair.source.execute("INSERT INTO issue_labels VALUES (1, 8)")
    assert pair.events() == [("issues.updated", "1", {"label_ids": [7]})]
    wait_healthy(pair.replica)
    pair.replica.execute("""CREATE TABLE seen (event jsonb); CREATE FUNCTION see(event jsonb) RETURNS void LANGUAGE sql
                                AS 'INSERT INTO public.seen VALUES (event)';
                            SELECT outbox.create_relay('copy', '{"handler": "public.see"}')""")
    pair.replica.execute("SELECT outbox.backfill('issues', %s)", ('{"relay": "copy"}',))
    wait_until(lambda: pair.replica.value("SELECT count(*) FROM seen WHERE event ->> 'entity_type' = 'issues'") == 2)


def test_no_function_of_the_source_runs_as_a_superuser(servers):
    pair = Pair(*servers, TABLES + """;
        CREATE FUNCTION role_name() RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN current_user; END';
        CREATE FUNCTION role_at(id int) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN current_user; END';
        ALTER TABLE issues ADD applied_by text GENERATED ALWAYS AS (role_at(id)) STORED""").start()
    pair.replica.execute("""SELECT outbox.alter_rule('issues', '{"enrich": {"captured_by": "SELECT role_name()"}}')""")
    pair.source.execute("INSERT INTO issues VALUES (3)")
    catch_up(pair.source)
    roles = pair.replica.execute("SELECT applied_by FROM issues"
                                 " UNION ALL SELECT payload #>> '{data,captured_by}' FROM outbox.event")
    assert roles == [("app_owner",)] * 4
    assert not pair.replica.value("SELECT rolsuper FROM pg_roles WHERE rolname = 'app_owner'")


def test_capture_does_not_start_before_the_copy_has_finished(prepared):
    source, replica = prepared.source, prepared.replica
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="no subscription"):
        replica.execute("SELECT outbox.capture_replicated()")
    source.execute("ALTER TABLE issues ENABLE ROW LEVEL SECURITY")
    prepared.on_replica(prepared.subscribe)
    wait_until(lambda: "row-level security" in replica.log_text())
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="(?s)has not finished.*row-level security"):
        replica.execute("SELECT outbox.capture_replicated()")


def test_a_table_that_joins_later_loses_no_row(pair):
    track, publish, refresh = steps("### Add a table")
    sources.as_owner(pair.source, "CREATE TABLE comments (id int PRIMARY KEY, body text); INSERT INTO comments VALUES (1)")
    pair.on_replica(track)
    wait_problem(pair.replica, "table not replicated", "public.comments")
    sources.as_owner(pair.source, publish + "INSERT INTO comments VALUES (2); REVOKE SELECT ON comments FROM relay")
    pair.on_replica(refresh)
    wait_problem(pair.replica, "subscription stalled", "copy of table public.comments fails: .*permission denied")
    sources.as_owner(pair.source, publish.splitlines()[0])
    for number in range(3, 40):
        pair.source.execute("INSERT INTO comments VALUES (%s)", (number,))
    wait_healthy(pair.replica)
    wait_until(lambda: pair.replica.value("SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"))
    assert pair.events() == [("comments.created", str(number), {}) for number in range(1, 40)]


def test_health_names_the_statement_for_a_new_column(pair):
    pair.source.execute("""ALTER TABLE issues ADD "Due by" varchar(9) NOT NULL DEFAULT 'it''s', ADD tags int[] DEFAULT '{1,2}';
                           ALTER TABLE issues ALTER "Due by" DROP DEFAULT; ALTER TABLE issue_labels ADD weight numeric(4, 1);
                           UPDATE issues SET name = 'new' WHERE id = 1""")
    severity, detail = wait_problem(pair.replica, "subscription stalled", "missing replicated column.*run this here")
    assert severity == "degraded" and wait_problem(pair.replica, "subscription stalled", max_delay="0")[0] == "failing"
    assert f"subscription app: subscription stalled: {detail}" in pair.replica.psql(
        "-Atc", "SET ROLE pg_monitor; SELECT unnest(reasons) FROM outbox.health()")
    pair.replica.execute(detail.partition("run this here:")[2])
    pair.source.execute("UPDATE issue_labels SET weight = 1")
    assert pair.events() == [("issues.updated", "1", {"name": "old"})]
    wait_healthy(pair.replica)


def test_health_reports_what_stalls_nothing(pair):
    source, replica = pair.source, pair.replica
    source.execute("ALTER TABLE issues ALTER updated_at TYPE date; ALTER PUBLICATION outbox DROP TABLE issue_labels")
    assert wait_problem(replica, "subscription mismatch", "no longer publishes table public.issue_labels")[0] == "failing"
    wait_problem(replica, "subscription mismatch", "updated_at of table public.issues has the type date at the source")

    replica.execute("""CREATE FUNCTION slow() RETURNS text STABLE RETURN pg_sleep(0.1)::text;
                       SELECT outbox.alter_rule('issues', '{"enrich": {"slow": "SELECT public.slow()"}}')""")
    for number in range(3, 40):
        source.execute("INSERT INTO issues VALUES (%s)", (number,))
    wait_problem(replica, "subscription stalled", "changes arrive .* after their commit", "1 s")


def test_health_names_a_failing_rule_but_shows_no_value_to_a_monitor(pair):
    pair.replica.execute("""SELECT outbox.alter_rule('issues', '{"enrich": {"n": "SELECT ($1).name::int"}}')""")
    pair.source.execute("UPDATE issues SET name = 'private' WHERE id = 1")
    wait_problem(pair.replica, "subscription stalled", "invalid input syntax.*private")
    shown = pair.replica.psql("-Atc", "SET ROLE pg_monitor; SELECT outbox.health(), outbox.metrics()")
    assert "SQLSTATE 22P02" in shown and "private" not in shown
    pair.replica.execute("""SELECT outbox.alter_rule('issues', '{"on_failure": "record"}')""")
    wait_problem(pair.replica, "capture failures")
    assert pair.replica.execute("SELECT problem FROM outbox.problems()") == [("capture failures",)]


def test_health_names_an_unreachable_source_a_lock_and_a_disabled_subscription(pair):
    source, replica = pair.source, pair.replica
    source.stop()
    wait_problem(replica, "subscription stalled", "could not connect.*refused")
    source.start()
    wait_healthy(replica)

    with replica.connect(autocommit=False) as blocker:
        blocker.execute("SELECT FROM issues FOR UPDATE")
        source.execute("UPDATE issues SET name = 'new'")
        assert wait_problem(replica, "subscription stalled", f"lock of process {blocker.info.backend_pid}", "0")[0] == "failing"

    replica.execute("ALTER SUBSCRIPTION app SET (disable_on_error = true); INSERT INTO issues VALUES (3)")
    source.execute("INSERT INTO issues VALUES (3)")
    wait_problem(replica, "subscription disabled", "duplicate key|insert_exists")     # the second from PostgreSQL 18
    replica.execute("DELETE FROM issues WHERE id = 3; ALTER SUBSCRIPTION app ENABLE")
    wait_healthy(replica)


@pytest.mark.parametrize("loss", ["dropped", "invalidated"])
def test_a_lost_slot_is_reported_and_the_guide_recovers_from_it(pair, loss):
    source, replica = pair.source, pair.replica
    replica.stop()
    source.execute("UPDATE issues SET name = 'missed', updated_at = now() WHERE id = 2; INSERT INTO issues VALUES (3)")
    wait_until(lambda: not source.value("SELECT active FROM pg_replication_slots"))
    if loss == "dropped":
        source.execute("SELECT pg_drop_replication_slot('app')")
    else:
        source.set(max_slot_wal_keep_size="1MB")
        wait_until(lambda: source.execute("SELECT pg_logical_emit_message(true, 'test', ''), pg_switch_wal(); CHECKPOINT")
                   and source.value("SELECT wal_status = 'lost' FROM pg_replication_slots"))
        source.set(max_slot_wal_keep_size=None)
    replica.start()
    assert wait_problem(replica, "subscription stalled", "slot at the source is lost")[0] == "failing"

    source.execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
    reset, reconcile = steps("## Recover from a lost slot")
    pair.on_replica(reset)
    pair.start().on_replica(reconcile)
    source.execute("DELETE FROM issue_labels")
    assert sorted(event[:2] for event in pair.events()) == [("issues.updated", key) for key in "123"]
    wait_healthy(replica)


@pytest.mark.long
def test_a_source_that_was_put_back_is_reported_until_the_guide_has_recovered_from_it(pair):
    source, replica = pair.source, pair.replica
    fill_wal = "SELECT pg_logical_emit_message(true, 'test', repeat('x', %s))"
    snapshot = source.directory / "snapshot"
    source.stop()
    processes.run(["cp", "-a", str(source.data), str(snapshot)])
    source.start().execute(fill_wal, (1_000_000,))
    source.execute("INSERT INTO issue_labels VALUES (2, 7)")
    wait_until(lambda: replica.execute("TABLE outbox.event"))
    source.stop()
    shutil.rmtree(source.data)
    snapshot.rename(source.data)
    source.start().execute("INSERT INTO issues SELECT generate_series(11, 30)")

    # Nobody asks for the health before the source has passed the position again.
    wait_until(lambda: "has gone back" in replica.log_text(), 30)
    source.execute(fill_wal, (2_000_000,))
    replica.restart()
    assert wait_problem(replica, "subscription stalled", "has gone back")[0] == "failing"

    reset, reconcile = steps("## Recover from a lost slot")
    pair.on_replica(reset)
    wait_until(lambda: not source.value("SELECT active FROM pg_replication_slots"))
    source.execute("SELECT pg_drop_replication_slot('app')")
    pair.start().on_replica(reconcile)
    assert {key for _, key, _ in pair.events()} >= {str(key) for key in range(11, 31)}
    wait_healthy(replica)


MANAGE = """
import sys
from django.conf import settings
from django.core.management import execute_from_command_line
settings.configure(INSTALLED_APPS=["django.contrib.contenttypes", "tracker"],
                   DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}})
execute_from_command_line(sys.argv)"""
MIGRATION = """
from django.db import migrations, models
class Migration(migrations.Migration):
    dependencies, operations = {}, [migrations.{}]"""


def test_the_steps_for_django_work_on_a_tuned_replica_although_its_own_tables_are_published(servers):
    source, replica = servers
    project = source.directory / "project"
    (project / "tracker/migrations").mkdir(parents=True)
    for name, text in {
            "manage.py": MANAGE, "tracker/models.py": "", "tracker/migrations/__init__.py": "",
            "tracker/migrations/0001_initial.py": MIGRATION.format([], """SeparateDatabaseAndState([], [migrations.CreateModel(
                "Issue", [("id", models.IntegerField(primary_key=True))], {"db_table": "issues"}),
                migrations.AddIndex("Issue", models.Index(fields=["id"], name="by_name"))])"""),
            "tracker/migrations/0002_priority.py": MIGRATION.format(
                [("tracker", "0001_initial")], '''AddField("Issue", "priority", models.IntegerField(default=3)),
                migrations.RunSQL('ALTER INDEX "by_time" RENAME TO "recent";'),
                migrations.RemoveIndex("Issue", "by_name")''')}.items():
        (project / name).write_text(text, encoding="utf-8")
    processes.own(project)
    environment = processes.environment(PATH=f"{source.bin}:/usr/bin:/bin", REPLICA=replica.dsn(user="app_owner"),
                                        PGPASSWORD=sources.PASSWORD, **source.client_variables(user="plane"))

    def shell(step):
        processes.run(["bash", "-e", "-c", f'python() {{ {sys.executable} "$@"; }}\n{step}'], env=environment, cwd=project)

    shell("python manage.py migrate tracker 0001")
    pair = Pair(source, replica, TABLES + "; CREATE INDEX by_name ON issues (name); CREATE INDEX by_time ON issues (updated_at)")
    pair.on_replica(steps("## Apply updates faster")[0])
    assert replica.execute("SELECT indexname FROM pg_indexes WHERE tablename = 'issues'") == [("issues_pkey",)]
    source.execute("GRANT SELECT ON django_migrations TO relay; ALTER PUBLICATION outbox ADD TABLE django_migrations")
    pair.start()
    at_source, on_replica = steps("### With Django")
    source.execute("INSERT INTO issues VALUES (3)")
    shell(at_source)
    source.execute("INSERT INTO issues (id, priority) VALUES (4, 1)")
    wait_problem(replica, "subscription stalled", "priority")
    shell(on_replica)
    assert [event[:2] for event in pair.events()] == [("issues.created", "3"), ("issues.created", "4")]
    assert replica.execute("SELECT priority FROM issues ORDER BY id") == [(3,), (3,), (3,), (1,)]
    wait_healthy(replica)


def test_the_publication_is_also_checked_at_a_source_that_asks_for_no_password(make_server, start_installed):
    source = sources.open_source(make_server(**replicas.SOURCE, shared_preload_libraries=""))
    pair = Pair(source, start_installed(**replicas.REPLICA))
    pair.start().source.execute("ALTER PUBLICATION outbox SET (publish = 'insert, update, truncate')")
    pair.replica.execute("SELECT outbox.capture_replicated()")
    wait_problem(pair.replica, "subscription mismatch", "not published: delete")


def test_an_outbox_table_is_replicated_by_its_inserts_alone(servers):
    pair = Pair(*servers)
    source, replica = servers
    insert = """INSERT INTO outboxevent VALUES (gen_random_uuid(), 'order', '1', 'placed', '{"zz":1.50,  "a":["\\u00e9\\n"]}')
                RETURNING id, payload::text"""

    def wait_events(count):
        wait_until(lambda: replica.value("SELECT count(*) FROM outbox.event") >= count, 60)
        return replica.execute("SELECT event_id, payload::text FROM outbox.event ORDER BY id")

    sources.as_owner(source, f"""CREATE TABLE outboxevent (id uuid PRIMARY KEY, aggregatetype varchar(255),
                                     aggregateid varchar(255), type varchar(255), payload jsonb); {insert}""")
    publish, adopt, subscribe = steps("## Replicate an outbox table")
    sources.as_owner(source, publish)
    pair.on_replica(adopt + subscribe)
    with source.connect(autocommit=False) as session:
        rows = session.execute(insert).fetchall()
        session.execute("UPDATE outboxevent SET type = 'sent'; DELETE FROM outboxevent; TRUNCATE outboxevent")
    assert wait_events(1) == rows

    replica.stop("immediate")
    rows += source.execute(insert)
    replica.start()
    assert wait_events(2) == rows
    wait_until(lambda: replica.value("SELECT outbox.compare_with_source(oid) FROM pg_subscription"), 60)
    assert replica.execute("SELECT detail FROM outbox.mismatch_problems()") == []
    wait_healthy(replica)

    replica.execute("DROP SUBSCRIPTION app_outbox")
    missed = source.execute(insert)
    pair.on_replica(subscribe.replace("copy_data = false", "copy_data = true"))
    assert sorted(wait_events(4)) == sorted(rows + rows[1:] + missed)
    assert replica.execute("SELECT id FROM outboxevent UNION ALL SELECT event_id FROM outbox.emitted") == []
    assert replica.value("SELECT pg_relation_size('outboxevent')") == 0

    # A row is stored, and then deleted, as soon as something can notice it.
    for count, (change, undo) in enumerate([
            ("CREATE UNIQUE INDEX i ON outboxevent (id)", "DROP INDEX i"),
            ("ALTER TABLE outboxevent ADD CONSTRAINT c CHECK (type <> '')", "ALTER TABLE outboxevent DROP CONSTRAINT c"),
            ("CREATE TRIGGER t BEFORE UPDATE ON outboxevent EXECUTE FUNCTION suppress_redundant_updates_trigger()",
             "DROP TRIGGER t ON outboxevent"),
            ("ALTER TABLE outboxevent SET LOGGED", "ALTER TABLE outboxevent SET UNLOGGED")], 5):
        replica.execute("ALTER TABLE outboxevent SET (autovacuum_enabled = off); TRUNCATE outboxevent")
        replica.execute("VACUUM outboxevent")       # clears relhasindex
        replica.execute(change)
        source.execute(insert)
        assert len(wait_events(count)) == count
        assert replica.execute("SELECT count(*), pg_relation_size('outboxevent') > 0 FROM outboxevent") == [(0, True)]
        replica.execute(undo)
