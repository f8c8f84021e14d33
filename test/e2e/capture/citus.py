"""Capture on a real Citus cluster. citus_imitated.py has what needs none."""

import json

import psycopg
import pytest

from harness import citus, roles
from harness.receiver import create_webhook, verified
from harness.waiting import wait_until

pytestmark = [citus.needed, pytest.mark.citus, pytest.mark.long]

ISSUES = "CREATE TABLE issues (workspace_id int, id int, name text, PRIMARY KEY (workspace_id, id))"
DISTRIBUTE = "SELECT create_distributed_table('issues', 'workspace_id')"
ROWS = "INSERT INTO issues SELECT i, 1, 'new' FROM generate_series(1, 20) AS i"
CREATED, UPDATED, DELETED = [("issues.created",)], [("issues.updated",)], [("issues.deleted",)]


@pytest.fixture
def cluster(make_server):
    return citus.Cluster(make_server).install()


@pytest.fixture
def pg(cluster):
    cluster.coordinator.execute(ISSUES)
    return cluster.coordinator


def track(rule="{}", table="issues"):
    return f"SELECT outbox.track('{table}', $rule${rule if isinstance(rule, str) else json.dumps(rule)}$rule$)"


def transaction(pg, *statements, user="postgres"):
    """Returns the warnings. Citus needs each statement separately."""
    warnings = []
    with pg.connect(user=user) as session, session.transaction():
        session.add_notice_handler(lambda said: said.severity == "WARNING" and warnings.append(said.message_primary))
        for statement in statements:
            session.execute(statement)
    return warnings


def refusal(pg, *statements):
    with pytest.raises(psycopg.Error) as raised:
        transaction(pg, *statements)
    assert raised.value.diag.message_hint
    return str(raised.value)


@pytest.mark.parametrize("layout", ["hash", "partitioned", "schema", "local"])
def test_plain_and_coalescing_rules_work_through_migrations(cluster, layout):
    pg = cluster.coordinator
    pg.execute("CREATE SCHEMA tenant")
    pg.execute("ALTER DATABASE postgres SET search_path = tenant")
    plain = track({"condition": "name <> 'hidden'", "enrich": {"length": "length($1.name)"}, "verbs": {"truncate": None}})
    for statement in {
            "hash": [ISSUES, DISTRIBUTE, plain],
            "partitioned": [f"{ISSUES} PARTITION BY LIST (id)", plain, DISTRIBUTE, "CREATE TABLE rest PARTITION OF issues DEFAULT"],
            "schema": ["SELECT citus_schema_distribute('tenant')", ISSUES, plain],
            "local": ["CREATE TABLE kinds (id int PRIMARY KEY)", "SELECT create_reference_table('kinds')",
                      "INSERT INTO kinds VALUES (1)", ISSUES, plain,
                      "ALTER TABLE issues ADD FOREIGN KEY (id) REFERENCES kinds"]}[layout]:
        assert transaction(pg, statement) == []
    changes = ROWS, "UPDATE issues SET name = 'changed'", "DELETE FROM issues WHERE workspace_id > 15"
    transaction(pg, *changes)
    assert cluster.events() == CREATED * 20 + DELETED * 5 + UPDATED * 20
    assert transaction(pg, "SELECT outbox.untrack('issues')", "TRUNCATE issues",
                       track({"coalesce": True, "entity": "merged"})) == []
    transaction(pg, *changes)
    assert transaction(pg, "ALTER TABLE issues RENAME name TO title") == []
    transaction(pg, "UPDATE issues SET title = 'again' WHERE workspace_id = 1")
    merged = [event[1:] for event in cluster.events("entity_type, event_type, payload #>> '{data,name}' = 'changed' IS TRUE")
              if event[0] == "merged"]
    assert merged == [("merged.created", True)] * 15 + [("merged.updated", False)]
    cluster.wait_healthy()


def test_what_cannot_work_is_refused_whether_the_table_is_tracked_or_distributed_first(cluster, pg):
    pg.execute("CREATE TABLE tags (workspace_id int, id int, tag text, PRIMARY KEY (workspace_id, id, tag))")
    lists = {"tags": {"table": "tags", "key": ["workspace_id", "id"], "value": "tag"}}
    for rule, reason in [({"lists": lists}, "list"), ({"enrich": {"n": "SELECT count(*) FROM tags"}}, "cannot read tables"),
                         ({"serialize": "commit"}, "deadlock"), ({"serialize": True}, "deadlock"),
                         ({"on_failure": "record"}, "when its shard moves"), ({"contract": "versioned"}, "number the versions"),
                         ({"condition": "issues.name = 'x'"}, "does not work on shard"),
                         ({"verbs": {"truncate": "truncated"}}, "TRUNCATE")]:
        statement = track({"verbs": {"truncate": None}} | rule)
        assert reason in refusal(pg, statement, DISTRIBUTE), rule
        assert reason in refusal(pg, DISTRIBUTE, statement), rule
    quiet, reference = track({"verbs": {"truncate": None}}), "SELECT create_reference_table('issues')"
    other = "SELECT create_distributed_table('tags', 'workspace_id')"
    adopt = """SELECT outbox.adopt('issues', '{"columns": {"event_type": "name", "payload": "name"}}')"""
    for first, second, reason in [(quiet, reference, "each copy"), (track({"lists": lists}), other, "holds a list"),
                                  (track({"enrich": {"n": "SELECT count(*) FROM tags"}}), other, "rows are in shards"),
                                  (adopt, DISTRIBUTE, "cannot be adopted")]:
        assert reason in refusal(pg, first, second), second
        assert reason in refusal(pg, second, first), second
    assert "each copy" in refusal(pg, "SELECT citus_add_local_table_to_metadata('issues')", quiet, reference)
    assert "each copy" in refusal(pg, "SET LOCAL check_function_bodies = off", reference, quiet)
    reader = ("SET LOCAL citus.multi_shard_modify_mode = sequential", "CREATE VIEW seen AS SELECT 1 AS id",
              track({"enrich": {"n": "SELECT count(*) FROM seen"}}), other)
    assert "rows are in shards" in refusal(pg, *reader, "CREATE OR REPLACE VIEW seen AS SELECT id FROM tags")
    assert "rows are in shards" in refusal(pg, *reader, "DROP VIEW seen", "ALTER TABLE tags RENAME TO seen")
    assert "each copy" in refusal(pg, "SET LOCAL citus.shard_replication_factor = 2", DISTRIBUTE, quiet)
    assert "enable_unsafe_triggers" in refusal(pg, DISTRIBUTE, "SET LOCAL citus.enable_unsafe_triggers = off", quiet)
    assert "repeat events" in refusal(pg, DISTRIBUTE, quiet, 'ALTER TABLE issues ENABLE ALWAYS TRIGGER "!outbox_capture"')
    assert "run_command_on_shards" in refusal(pg, DISTRIBUTE, quiet, "SELECT outbox.backfill('issues')")
    assert cluster.events() == []


def test_distributing_a_table_with_rows_makes_no_event(cluster, pg):
    transaction(pg, ROWS, track({"verbs": {"update": "edited"}}))
    assert "as if the row were new" in refusal(pg, track({"verbs": {"truncate": None}}), DISTRIBUTE)
    cluster.follow_guide("Distribute a tracked table")
    for statement in ("SELECT truncate_local_data_after_distributing_table('issues')",
                      "SELECT alter_distributed_table('issues', shard_count => 3)", "UPDATE issues SET name = 'a'",
                      "SELECT undistribute_table('issues')", "UPDATE issues SET name = 'b'", "TRUNCATE issues"):
        assert transaction(pg, statement) == []
    assert cluster.events() == [("issues.edited",)] * 40
    cluster.wait_healthy()


def drop_hidden_columns(pg, table, *before):
    for statement in (f"CREATE TABLE {table} (id int PRIMARY KEY, n int, token text, email text)", *before,
                      track({"exclude": ["token"], "mask": {"email": "redact"}, "verbs": {"truncate": None}}, table),
                      f"ALTER TABLE {table} DROP token", f"ALTER TABLE {table} RENAME email TO old_email"):
        pg.execute(statement)


def add_hidden_columns(pg, table):
    transaction(pg, f"ALTER TABLE {table} ADD token text, ADD email text",
                f"INSERT INTO {table} (id, token, email) SELECT generate_series(1, 20), 'hunter2', 'hunter2'")


def test_a_replaced_column_stays_hidden_after_citus_has_recreated_the_triggers(cluster):
    pg = cluster.coordinator
    distribute = "SELECT create_distributed_table('{}', 'id', colocate_with => 'none')"
    for table, mode in ("moved", "force_logical"), ("long" * 15, "block_writes"):
        drop_hidden_columns(pg, table, distribute.format(table))
        cluster.move_shard(table, 1, mode)
        add_hidden_columns(pg, table)
    for table, *before, change in [
            ("distributed", distribute), ("managed", "SELECT citus_add_local_table_to_metadata('{}')"),
            ("split", distribute, "SELECT isolate_tenant_to_new_shard('{}', 1, shard_transfer_mode => 'block_writes')"),
            ("resharded", distribute, "SELECT alter_distributed_table('{}', shard_count => 3)"),
            ("undistributed", distribute, "SELECT undistribute_table('{}')")]:
        drop_hidden_columns(pg, table, *(statement.format(table) for statement in before))
        pg.execute(change.format(table))
        add_hidden_columns(pg, table)
    events = cluster.events("entity_type, payload::text")
    assert len(events) == 7 * 20
    assert not " ".join({table for table, payload in events if "hunter2" in payload})
    cluster.wait_healthy()


def test_a_shard_that_publishes_a_hidden_column_is_reported(cluster):
    pg = cluster.coordinator
    drop_hidden_columns(pg, "t", "SELECT create_distributed_table('t', 'id')")
    cluster.workers[0].execute("DELETE FROM pg_description WHERE classoid = 'pg_trigger'::regclass")    # as after a move in 1.4
    add_hidden_columns(pg, "t")
    assert cluster.problems() == [("node differs", f"node 127.0.0.1:{cluster.workers[0].port}: a shard of public.t does not hide"
                                                   " all columns that its rule hides")]
    cluster.follow_guide("Repair the rule of a shard", issues="t")
    pg.execute("INSERT INTO t (id, token, email) SELECT generate_series(21, 40), 'hunter3', 'hunter3'")
    assert cluster.events("payload::text ~ 'hunter3'") == [(False,)] * 40
    assert cluster.problems() == []


def test_a_rule_can_change_while_its_trigger_is_disabled(cluster, pg):
    for statement in (DISTRIBUTE, "SELECT outbox.track('issues')", 'ALTER TABLE issues DISABLE TRIGGER "!outbox_capture"',
                      """SELECT outbox.alter_rule('issues', '{"prefix": "task"}')"""):
        pg.execute(statement)
    assert pg.execute("SELECT enabled, rule ->> 'prefix' FROM outbox.rules") == [("disabled", "task")]


def test_one_call_gives_every_node_the_destinations_secrets_and_grants(cluster, pg, receiver):
    for statement in ("CREATE ROLE ann LOGIN", "GRANT USAGE ON SCHEMA outbox TO ann",
                      "GRANT EXECUTE ON FUNCTION outbox.track, outbox.distribute_config TO ann",
                      "ALTER TABLE issues OWNER TO ann", DISTRIBUTE,
                      "CREATE SERVER mq FOREIGN DATA WRAPPER outbox_relay OPTIONS (host '127.0.0.1')",
                      "CREATE USER MAPPING FOR PUBLIC SERVER mq OPTIONS (user 'u', password 'hunter2')",
                      "CREATE TABLE handled (id uuid PRIMARY KEY)", "SELECT create_distributed_table('handled', 'id')",
                      "CREATE FUNCTION handle(e jsonb) RETURNS void LANGUAGE sql"
                      " AS $$INSERT INTO public.handled VALUES ((e ->> 'event_id')::uuid)$$",
                      """SELECT outbox.create_relay('handler', '{"handler": "public.handle"}')"""):
        pg.execute(statement)
    for node in pg, *cluster.workers:
        node.set(log_statement="all")
    secret = create_webhook(pg, receiver, "w", critical=True, headers={"key": "hunter2"})
    assert [problem for problem, _ in cluster.problems()] == ["node differs"] * 2
    assert "distribute_config" in refusal(pg, track())
    assert "Commit first" in refusal(pg, "SELECT outbox.pause_destination('webhook', 'w')", "SELECT outbox.distribute_config()")
    assert {("webhooks", "w", "created"), ("objects", "USER MAPPING FOR PUBLIC SERVER mq", "created")} < {*cluster.distribute()}
    assert roles.run(pg, "ann", "SELECT * FROM outbox.distribute_config()") == []
    transaction(pg, track(), ROWS, user="ann")
    assert all(verified(secret, receiver.wait(20))) and {each.headers["key"] for each in receiver.requests} == {"hunter2"}
    wait_until(lambda: pg.value("SELECT count(*) FROM handled") == 20)
    cluster.wait_healthy()

    pg.execute("ALTER USER MAPPING FOR PUBLIC SERVER mq OPTIONS (SET password 'hunter3')")
    pg.execute("SELECT outbox.rotate_webhook_secret('w'), outbox.drop_relay('handler')")
    pg.execute("REVOKE EXECUTE ON FUNCTION outbox.track FROM ann")
    cluster.distribute()
    for worker in cluster.workers:
        assert worker.value("SELECT outbox.shared_config() -> 'config'") == pg.value("SELECT outbox.shared_config() -> 'config'")
        assert worker.value("SELECT umoptions FROM pg_user_mapping") == ["password=hunter3", "user=u"]
        assert not worker.value("SELECT has_function_privilege('ann', 'outbox.track'::regproc, 'EXECUTE')")
        assert "hunter" not in worker.log_text() and secret not in worker.log_text()
    cluster.wait_healthy()


def test_health_on_the_coordinator_covers_every_node(cluster, pg):
    first, second = cluster.workers
    pg.execute("CREATE ROLE monitor LOGIN IN ROLE pg_monitor")
    pg.execute("CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE plpgsql AS"
               " $$BEGIN IF $1 ->> 'event_type' = 't' THEN RAISE 'private value'; END IF; END$$")
    pg.execute("""SELECT outbox.create_relay('h', '{"handler": "public.handle", "max_attempts": 1}')""")
    cluster.distribute()
    first.execute("SELECT outbox.emit('t', '{}'), outbox.emit('accepted', '{}')")
    second.stop()
    wait_until(lambda: "dead events" in dict(cluster.problems()))
    (status, reasons), = roles.run(pg, "monitor", "SELECT * FROM outbox.health()")
    assert status == "failing" and "private" not in str(reasons)
    assert reasons[0].startswith(f"node unavailable: node 127.0.0.1:{second.port}: ")
    assert any(reason.startswith(f"relay h: dead events: node 127.0.0.1:{first.port}") for reason in reasons), reasons


def test_a_pause_and_discarded_events_on_a_worker_show_on_the_coordinator(cluster, pg, receiver):
    worker = cluster.workers[0]
    create_webhook(pg, receiver, "w")
    cluster.distribute()
    worker.execute("SELECT outbox.pause_destination('webhook', 'w'), outbox.emit('t', '{}')")
    assert [problem for problem, _ in cluster.problems()] == ["paused"]
    wait_until(lambda: worker.value("SELECT backlog FROM outbox.webhooks"))
    pg.execute("SELECT outbox.drop_webhook('w')")
    assert transaction(pg, "SELECT outbox.distribute_config()") == [
        f'dropping webhooks."w" has discarded 1 of its events on node 127.0.0.1:{worker.port}']


def test_the_guide_runs_and_a_moved_shard_keeps_its_order_despite_a_backlog(make_server, receiver):
    cluster = citus.Cluster(make_server)
    pg = cluster.coordinator
    cluster.follow_guide("Set up", **{"""create_relay('kafka', '{"server": "kafka", "routing_key": "app.{entity_type}"}')""":
                                      f"""create_webhook('w', '{receiver.url}', '{{"critical": true}}')"""})
    cluster.follow_guide("Operate the nodes", **{"'relay', 'kafka'": "'webhook', 'w'"})
    cluster.follow_guide("Initiators and custom events")
    assert [(each.json["event_type"], each.json["entity_id"], each.json["initiator_id"]) for each in receiver.wait(3)] == [
        ("issues.created", "[1,1]", "ann"), ("issues.updated", "[1,1]", None), ("issues.renamed", "[1,1]", None)]
    assert len(cluster.events()) == 3 and not pg.execute("TABLE outbox.event")
    assert transaction(pg, "SELECT outbox.capture_off()") == ["outbox.capture_off() has no effect on the shards of other nodes"]
    pg.execute("INSERT INTO issues SELECT i, 1, '0' FROM generate_series(2, 20) AS i")
    cluster.follow_guide("Backfill", **{'"relay": "kafka"': '"webhook": "w"'})
    wait_until(lambda: sum(each.json["event_type"] == "issues.snapshot" for each in receiver.requests) == 20)

    transaction(pg, "CREATE TABLE kinds (id int PRIMARY KEY)", "SELECT create_reference_table('kinds')")
    cluster.workers.append(new := cluster.new_node())
    cluster.follow_guide("Add a node", **{"SELECT * FROM outbox.distribute_config();": ""})
    cluster.install_rebalancing()
    with pytest.raises(psycopg.Error, match="differ from the coordinator"):
        pg.execute("CALL rebalance_in_order()")
    receiver.answer = lambda request: 500 if request.path == "/down" else 200
    create_webhook(pg, receiver, "down", critical=True)
    pg.execute("""SELECT outbox.alter_webhook('w', '{"max_rate": 20}')""")
    cluster.distribute()
    receiver.requests.clear()
    with pg.connect() as mover:
        mover.pgconn.send_query(b"CALL rebalance_in_order()")
        rounds = 0
        while mover.pgconn.consume_input() or mover.pgconn.is_busy():
            rounds += 1
            pg.execute(f"UPDATE issues SET name = '{rounds}'")
            pg.execute("SELECT pg_sleep(0.3)")
        assert mover.pgconn.get_result().error_message == b""
        mover.pgconn.get_result()
    assert new.value("SELECT count(*) FROM outbox.event") > 0
    pg.execute("""SELECT outbox.alter_webhook('w', '{"max_rate": null}')""")
    cluster.distribute()
    assert new.execute("SELECT name FROM outbox.webhooks WHERE state = 'paused'") == [("down",)]
    pg.execute("SELECT outbox.drop_webhook('down')")
    cluster.distribute()
    cluster.follow_guide("Remove a node")
    new.stop()
    arrivals = [(each.json["entity_id"], int(each.json["payload"]["data"]["name"])) for each in receiver.wait(20 * rounds)]
    assert sorted(arrivals, key=lambda each: each[0]) == sorted(
        (f"[{key},1]", n + 1) for key in range(1, 21) for n in range(rounds))
    cluster.wait_healthy()
