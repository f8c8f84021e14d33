"""Physical copies of a server that has a webhook."""

import time

from harness.waiting import wait_until

LOOPBACK = {"outbox_relay__webhook_allowed_networks": "127.0.0.1"}
STORED = "SELECT 1 FROM outbox.restore_pause WHERE ended_at IS NULL AND id > 1"
PROBLEM = "SELECT severity, detail FROM outbox.problems() WHERE problem = 'restored from a backup'"


def backup_of(pg, make_server, as_standby=False, **settings):
    copy = make_server(**LOOPBACK, **settings)
    copy.base_backup(pg)
    if not as_standby:
        (copy.data / "standby.signal").unlink()
    return copy


def delivers(pg, receiver, dbname="postgres"):
    """Whether a new event reaches the webhook. Otherwise health must say why it does not."""
    def outcome():
        if any(event_id in request.headers["webhook-id"] for request in receiver.requests):
            return "delivered"
        return pg.execute(STORED, dbname=dbname) and time.monotonic() - began > 1 and "paused"

    wait_until(lambda: not pg.value("SELECT pg_is_in_recovery()"))
    (event_id,), = pg.execute("SELECT outbox.emit('t', '{}')::text", dbname=dbname)
    began = time.monotonic()
    if wait_until(outcome) == "delivered":
        return True
    assert pg.value(PROBLEM, dbname=dbname) == "failing"
    return False
