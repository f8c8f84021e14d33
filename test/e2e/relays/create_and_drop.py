"""What creating or dropping a destination says. If it is refused, the hint names one call that does it."""

import json

import pytest
from psycopg import errors

from harness import handlers, processes, roles
from harness.receiver import create_webhook, wait_webhook
from harness.waiting import wait_until


def test_a_script_that_runs_again_is_pointed_to_apply_config(start_installed, receiver):
    pg = start_installed(outbox_relay__databases="none", outbox_relay__webhook_allowed_networks="127.0.0.1")
    pg.execute(handlers.SCHEMA)
    inbox = handlers.HANDLER | {"queue": "q"}
    for call in ("create_relay('a')", f"create_webhook('a', '{receiver.url}')", f"create_inbox('a', '{json.dumps(inbox)}')"):
        pg.execute(f"SELECT outbox.{call}")
        with pytest.raises(errors.DuplicateObject, match=r"HINT: .*outbox\.apply_config\(\)"):
            pg.execute(f"SELECT outbox.{call}")
    config = {"relays": {"a": {}}, "webhooks": {"a": {"url": receiver.url}}, "inboxes": {"a": inbox}}
    assert pg.execute("SELECT outbox.apply_config(%s)", (json.dumps(config),)) == []


@pytest.mark.core
def test_one_call_drops_a_running_relay_with_its_parked_and_dead_events(brokerless):
    pg = brokerless
    pg.execute(handlers.SCHEMA)
    handlers.trap(pg, 1)
    options = json.dumps(handlers.HANDLER | {"max_attempts": 100})
    pg.execute("SELECT outbox.create_relay(name, %s) FROM unnest('{gone, kept}'::text[]) AS name", (options,))
    handlers.emit(pg, 1, 3)
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.parked") == 6)
    assert pg.value("SELECT outbox.skip_event('relay', 'gone', min(event_id::text)) FROM outbox.event")
    with pytest.raises(errors.ObjectInUse, match=r"HINT: .*outbox\.force_drop_relay\(\)"):
        pg.execute("SELECT outbox.drop_relay('gone')")

    assert pg.value("SELECT outbox.force_drop_relay('gone')") == 3
    assert pg.execute("SELECT name FROM outbox.parked FULL JOIN outbox.relay USING (relay_id)") == [("kept",)] * 3
    assert 'relay "gone" was dropped with 3 parked or dead events by postgres' in pg.log_text()
    for name, error in (("gone", errors.UndefinedObject), (None, errors.NullValueNotAllowed)):
        with pytest.raises(error):
            pg.execute("SELECT outbox.force_drop_relay(%s)", (name,))


def test_the_first_webhook_mentions_the_relay_default_once(start_installed, receiver):
    pg = start_installed(outbox_relay__databases="none", outbox_relay__webhook_allowed_networks="127.0.0.1",
                         outbox_relay__amqp_url=f"amqp://127.0.0.1:{processes.free_port()}")
    said = roles.notices(pg, "postgres", "SELECT outbox.create_webhook('w', %s)", (receiver.url,))
    assert sum('relay "default" also publishes' in notice.message for notice in said) == 1


@pytest.mark.parametrize("has_broker", [False, True])
def test_a_file_that_configures_or_drops_the_relay_default_gets_no_advice_to_drop_it(start_installed, has_broker):
    url = {"outbox_relay__amqp_url": f"amqp://127.0.0.1:{processes.free_port()}"} if has_broker else {}
    pg = start_installed(outbox_relay__databases="none", **url)
    pg.execute("SELECT outbox.alter_relay('default', '{}')")
    for default, is_advised in ({"default": {}}, True), ({"default": {"exchange": "app"}}, False), ({}, False):
        config = {"relays": {"audit": {"consumer": "postgres"}, **default}}
        said = roles.notices(pg, "postgres", "SELECT outbox.apply_config(%s, dry_run => true, prune => true)",
                             (json.dumps(config),))
        assert any("drop_relay" in (notice.hint or "") for notice in said) == is_advised, default


def test_a_drop_says_how_many_events_it_discards(brokerless, receiver):
    pg = brokerless
    pg.execute("""SELECT outbox.create_relay(name, '{"consumer": "postgres", "lanes": 2}') FROM unnest('{a, b}'::text[]) AS name""")
    receiver.answer = lambda request: (500, {}, b"")
    create_webhook(pg, receiver, "w")
    handlers.emit(pg, 7)
    wait_webhook(pg, "w", "backlog = 7")
    pg.execute("""SELECT outbox.create_relay('idle', '{"consumer": "postgres"}')""")
    create_webhook(pg, receiver, "idle")
    pg.execute("CALL outbox.drain_destination('webhook', 'idle')")
    assert roles.warnings(pg, "postgres", """SELECT outbox.drop_relay('a'), outbox.force_drop_relay('b'),
                                                    outbox.drop_relay('idle'), outbox.drop_webhook('w')""") == [
        'dropping relay "a" discards about 7 pending events',
        'dropping relay "b" discards about 7 pending events',
        'dropping webhook "w" discards about 7 pending and 0 dead events']
    assert 'WARNING:  dropping relay "b" discards about 7 pending events' in pg.log_text()

    pg.execute("SELECT outbox.pause_destination('relay', 'outbox.webhooks')")
    wait_until(lambda: pg.value("SELECT state FROM outbox.stat_relay") == "paused" and not pg.pids("outbox_relay lane"))
    handlers.emit(pg, 5)
    assert roles.warnings(pg, "postgres", "SELECT outbox.drop_webhook('idle')") == [
        'dropping webhook "idle" discards its share of the 5 events in the relay "outbox.webhooks"']
