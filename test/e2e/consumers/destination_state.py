"""Every kind of destination is paused and restored in the same way."""

from collections.abc import Callable

import pytest

from harness import handlers, sources
from harness.postgres import Postgres
from harness.receiver import Receiver, create_webhook
from harness.stage import Stage
from harness.waiting import wait_until

NAMES = {"relay": "audit", "webhook": "audit", "inbox": "in", "pull": "remote.outbox"}


def states(pg: Postgres) -> dict[str, tuple[bool, bool]]:
    """Whether the destination of each kind is paused, and whether it is restored."""
    rows = pg.execute("SELECT kind, paused, restored FROM outbox.destination_state"
                      " WHERE name NOT IN ('default', 'outbox.webhooks')")
    return {kind: (paused, restored) for kind, paused, restored in rows}


def wait_shown_as_paused(pg: Postgres, *kinds: str) -> None:
    wait_until(lambda: pg.execute("SELECT kind FROM outbox.destinations WHERE state = 'paused' ORDER BY kind")
               == [(kind,) for kind in sorted(kinds)], what=f"only {kinds} are paused")


@pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1")
def test_a_pause_or_restore_concerns_one_destination_until_it_is_resumed(
        stage: Stage, receiver: Receiver, make_server: Callable[..., Postgres]) -> None:
    pg = stage.pg
    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg)
    handlers.create_inbox(pg, stage.queue)
    create_webhook(pg, receiver, "audit")       # the relay has this name too
    sources.prepare(pg, sources.open_source(make_server(shared_preload_libraries="")))
    sources.adopt(pg)
    working = dict.fromkeys(NAMES, (False, False))
    for kind, name in NAMES.items():
        pg.execute(f"UPDATE outbox.{kind} SET log_id = gen_random_uuid() WHERE {kind}_id ="
                   " (SELECT id FROM outbox.destination_state WHERE (kind, name) = (%s, %s))", (kind, name))
        assert states(pg) == working | {kind: (False, True)}
        assert pg.value("SELECT outbox.resting_state(%s, %s)", (kind, name)) == "paused"
        pg.execute("SELECT outbox.pause_destination(%s, %s)", (kind, name))
        assert states(pg) == working | {kind: (True, True)}
        wait_shown_as_paused(pg, kind)
        pg.execute("SELECT outbox.resume_destination(%s, %s)", (kind, name))
        assert states(pg) == working
        wait_shown_as_paused(pg)
