"""What the real build of a release has stored about destinations keeps its meaning after the update.

The statements before an update use the function names of that release.
"""

import json

import pytest

from harness import jobs, releases, roles, transforms
from harness.handlers import emit
from harness.receiver import create_webhook, first_arrivals, wait_webhook
from harness.waiting import wait_until

pytestmark = pytest.mark.long


class OldServer:
    def __init__(self, pg):
        self.pg, self._current = pg, pg.bin

    def install(self, version):
        self.pg.bin = releases.programs(version)
        self.pg.restart()
        self.pg.execute("CREATE EXTENSION outbox_relay")
        assert releases.installed(self.pg) == version
        return self.pg

    def update(self):
        self.pg.bin = self._current
        self.pg.restart()
        releases.update(self.pg)


@pytest.fixture
def old(make_server):
    return OldServer(make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start())


@pytest.mark.parametrize("version", ["1.1", "1.2"])
def test_dead_and_pending_deliveries_arrive_in_order(old, receiver, version):
    pg = old.install(version)
    receiver.answer = lambda request: 400
    create_webhook(pg, receiver, "a", retry_schedule=[1], max_backlog=5)
    emit(pg, 1)
    wait_webhook(pg, "a", "dead = 1")
    pg.execute("SELECT outbox.pause_webhook('a')")
    emit(pg, 1, 5, first=2)
    wait_webhook(pg, "a", "backlog = 5")
    old.update()

    receiver.answer = lambda request: 200
    emit(pg, 1, 5, first=7)
    wait_webhook(pg, "a", "(backlog, deferred, dropped) = (10, 5, 0)")
    roles.with_operator(pg)
    (dead,), = roles.run(pg, "oncall", "SELECT event_id FROM outbox.dead_letters")
    assert roles.run(pg, "oncall", "SELECT outbox.resend('webhook', 'a', %s)", (dead,)) == [(1,)]
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    requests = receiver.wait(11)
    assert first_arrivals(requests) == {"1": [*range(1, 12)]}
    assert requests[0].headers["webhook-id"] == dead


@pytest.mark.parametrize("version", ["1.1", "1.2"])
def test_traces_say_that_a_webhook_has_dropped_events(old, receiver, version):
    pg = old.install(version)
    create_webhook(pg, receiver, "a", max_backlog=1)
    pg.execute("SELECT outbox.pause_webhook('a')")
    _, dropped = (pg.value("SELECT outbox.emit('t', '{}')") for _ in range(2))
    wait_webhook(pg, "a", "(backlog, dropped) = (1, 1)")
    pg.execute("SELECT outbox.resume_webhook('a')")
    wait_webhook(pg, "a", "delivered = 1 AND dropped_at IS NULL")
    old.update()

    delivered = pg.value("SELECT outbox.emit('t', '{}')")
    pg.execute("CALL outbox.drain_destination('webhook', 'a')")
    trace = "SELECT detail FROM outbox.trace_event(%s) WHERE name = 'a'"
    assert pg.value(trace, (dropped,)) == "the webhook has dropped events, and this may be one of them"
    assert pg.value(trace, (delivered,)) is None


def test_cancel_job_removes_the_dead_deliveries_of_1_1(old, receiver):
    pg = old.install("1.1")
    pg.execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2); SELECT outbox.track('t')")
    receiver.answer = lambda request: 400 if "data" in request.json else 200
    create_webhook(pg, receiver, "a", retry_schedule=[1], body="payload")
    pg.execute("INSERT INTO t VALUES (3)")
    job = jobs.backfill(pg, "t", webhook="a")
    # A delivery dies only while others succeed.
    wait_until(lambda: pg.value("SELECT dead = 4, outbox.emit('accepted', '{}') FROM outbox.webhooks"), 30, interval=0.2)
    # As if later events had been queued first, which happens by chance.
    pg.execute("UPDATE outbox.webhook_delivery SET id = id + 1000 WHERE event_type = 't.snapshot'")
    old.update()

    pg.execute(f"UPDATE outbox.job SET state = 'running'; SELECT outbox.cancel_job({job})")       # as if it had more rows
    wait_webhook(pg, "a", "dead = 1", 20)
    # The last events of the type "accepted" may still be pending.
    wait_until(lambda: pg.execute("SELECT event_type FROM outbox.webhook_delivery") == [("t.created",)])


def test_the_update_trusts_no_transform_that_1_1_has_not_checked(old, receiver):
    pg = old.install("1.1")
    pg.execute(transforms.SCHEMA)
    create_webhook(pg, receiver, "a")
    pg.execute("SELECT outbox.create_relay('r'), outbox.pause('outbox.webhooks')")
    pg.execute("UPDATE outbox.webhook SET options = %s", (json.dumps(transforms.SHAPE),))
    pg.execute("UPDATE outbox.relay SET options = %s WHERE name = 'r'", (json.dumps(transforms.SHAPE),))
    old.update()

    assert pg.execute("SELECT options FROM outbox.webhook UNION SELECT options FROM outbox.relay WHERE name = 'r'") == [({},)]
    pg.execute("SELECT outbox.resume_destination('relay', 'outbox.webhooks')")
    emit(pg, 1)
    assert receiver.wait(1)[0].json["payload"] == {"n": 1}


def test_the_default_relay_of_1_1_keeps_its_events(old, receiver):
    pg = old.install("1.1")
    pg.execute("SELECT outbox.resume('default')")
    old.update()

    pg.set(outbox_relay__retention="1s")
    create_webhook(pg, receiver, "a")
    emit(pg, 1)
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.slices WHERE kept_by = ARRAY['relay \"default\"']"))


@pytest.mark.parametrize("database", ["postgres", "restored"])
def test_a_configuration_ends_the_pause_of_the_guard_of_1_2(old, database):
    old.pg.set(outbox_relay__amqp_url="amqp://127.0.0.1:1")
    pg = old.install("1.2")
    pg.execute("UPDATE outbox.installation SET restored = true")
    pg.execute("CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE)")
    dump = pg.directory / "dump"
    pg.run_client("pg_dump", "--no-subscriptions", "-Fc", "-f", dump)
    old.update()

    if database == "restored":
        pg.execute("CREATE DATABASE restored")
        pg.run_client("pg_restore", "--exit-on-error", "-d", database, dump)
    changes = pg.execute("""SELECT * FROM outbox.apply_config('{"relays": {"default": {}}}')""", dbname=database)
    assert changes == [("relays", "default", "resumed", None)]


def test_a_role_for_backups_of_1_5_can_dump_all_tables(old):
    pg = old.install("1.5")
    pg.execute("CREATE ROLE backup; SELECT outbox.grant_access('backup', 'backup')")
    old.update()
    assert pg.value("SELECT bool_and(has_table_privilege('backup', t, 'SELECT')) FROM pg_extension, unnest(extconfig) AS t")
