"""Which second server gets the events of the SQL edition, and what happens when the source is not what it was."""

import json
import re

import psycopg
import pytest

from harness import processes, releases, roles, sql_edition
from harness.receiver import first_arrivals, in_order
from harness.sources import problems, wait_pull
from harness.sql_edition import apply_config, pull_entry
from harness.waiting import wait_until

EMIT = "SELECT outbox.emit('t', jsonb_build_object('n', %s::int), 'thing', '1')"
CONSUMER = {"client": {"consumer": "postgres"}}


@pytest.fixture
def source(make_server):
    server = sql_edition.install(sql_edition.stock_server(make_server))
    sql_edition.add_puller(server)
    return server


@pytest.fixture
def set_up(make_server, source, receiver):
    """set_up(the path of each webhook, the port of the source, the relays, **settings): a new second server."""
    def new_server(paths=None, port=None, relays=None, **settings):
        pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1", **settings).start().install()
        paths = {"crm": "/crm"} if paths is None else paths
        webhooks = {name: {"url": receiver.url + path, "body": "envelope"} for name, path in paths.items()}
        apply_config(pg, webhooks=webhooks, relays=relays or {}, pulls={"app": pull_entry(port or source.port)})
        wait_pull(pg, "state NOT IN ('stopped', 'connecting')")
        return pg
    return new_server


def emit(source, *numbers):
    for number in numbers:
        source.execute(EMIT, (number,))


def wait_empty(source):
    wait_until(lambda: not source.execute("SELECT id FROM outbox.event UNION SELECT id FROM outbox.sql_edition_kept"))


def wait_recorded(source, *names):
    wait_until(lambda: {name for name, in source.execute("SELECT name FROM outbox.sql_edition_destination")} == set(names))


def refusal(pg, pattern):
    """Waits for it, and returns the call that it suggests."""
    wait_pull(pg, f"state = 'backing off' AND detail ~ $${pattern}$$")
    assert pg.value("SELECT pulled FROM outbox.pull_stats()") == 0 and "pull stalled" in problems(pg)
    return "SELECT " + re.search(r"outbox\.allow_puller\('\w+'\)", pg.value("SELECT detail FROM outbox.pull_stats()")).group()


def copy_of(source, make_server):
    copy = make_server(shared_preload_libraries="")
    copy.base_backup(source)
    (copy.data / "standby.signal").unlink()
    return copy


def test_events_wait_until_a_replacement_has_each_destination(source, set_up, receiver):
    port = processes.free_port()
    first = set_up(outbox_relay__amqp_url=f"amqp://old:secret@127.0.0.1:{port}/app")
    first.execute("SELECT outbox.create_webhook('customer', %s)", (receiver.url + "/customer",))
    wait_recorded(source, 'relay "default"', 'webhook "crm"', 'webhook "customer"')
    first.stop()
    emit(source, 1)

    second = set_up()
    refusal(second, 'expects relay "default" and 1 more')
    second.set(outbox_relay__amqp_url=f"amqp://new:password@127.0.0.1:{port}/app?heartbeat=5")
    refusal(second, 'expects webhook "customer", with')
    second.execute("SELECT outbox.create_webhook('customer', %s), outbox.retry_now('pull', 'public.app')",
                   (receiver.url + "/customer",))
    assert sorted(request.path.rpartition("/")[2] for request in receiver.wait(2)) == ["crm", "customer"]


def test_a_broker_alone_is_a_destination_before_the_first_event(source, set_up):
    emit(source, 1)
    wait_pull(set_up({}, outbox_relay__amqp_url=f"amqp://127.0.0.1:{processes.free_port()}"), "pulled = 1", 20)
    wait_recorded(source, 'relay "default"')


def test_a_pull_that_starts_before_any_destination_waits(make_server, source, receiver):
    emit(source, 1)
    pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start().install()
    source.execute("DROP OWNED BY relay; DROP ROLE relay")
    sql_edition.pull(pg, source)
    wait_pull(pg, "(detail, pulled) = ('no relay or webhook would get the pulled events', 0)")
    pg.execute("SELECT outbox.create_webhook('crm', %s)", (receiver.url,))
    assert first_arrivals(receiver.wait(1)) == in_order(1, 1)


def test_staging_gets_no_events_from_the_source_or_its_copy_until_it_is_allowed(make_server, source, set_up, receiver):
    production = set_up()
    wait_recorded(source, 'webhook "crm"')
    production.stop()
    emit(source, 1)
    copy = copy_of(source, make_server).start()
    staging = set_up({"crm": "/staging"})
    call = refusal(staging, 'expects webhook "crm"')
    production.start()
    assert receiver.wait(1)[0].path.endswith("/crm")
    with pytest.raises(psycopg.errors.ObjectInUse, match="a second server is pulling"):
        roles.run(source, "ann", call)

    apply_config(staging, pulls={"app": pull_entry(copy.port)})
    copy.execute("TRUNCATE outbox.sql_edition_event")
    emit(copy, 2)
    assert refusal(staging, 'expects webhook "crm"') == call
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        roles.run(copy, "relay", call)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="16 hexadecimal digits"):
        roles.run(copy, "ann", "SELECT outbox.allow_puller('staging')")
    roles.run(copy, "ann", call)
    staging.execute("SELECT outbox.retry_now('pull', 'public.app')")
    assert [(request.path.rpartition("/")[2], request.json["payload"]["n"]) for request in receiver.wait(2)] == [
        ("crm", 1), ("staging", 2)]


def test_the_last_holder_may_change_its_destinations_but_its_restored_backup_may_not(make_server, source, set_up, receiver):
    pg = set_up({"crm": "/crm", "old": "/old"})
    wait_recorded(source, 'webhook "crm"', 'webhook "old"')
    backup = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1")
    backup.base_backup(pg)
    (backup.data / "standby.signal").unlink()
    pg.execute("SELECT outbox.pause_destination('pull', 'public.app')")
    wait_until(lambda: not pg.pids("outbox_relay pull"))
    moved = json.dumps({"webhooks": {"crm": {"url": receiver.url + "/moved"}}})

    backup.start().execute("SELECT outbox.apply_config(%s, prune => true)", (moved,))
    backup.resume_restored()
    refusal(backup, 'expects webhook "crm" and 1 more')
    backup.stop()
    pg.execute("SELECT outbox.apply_config(%s, prune => true)", (moved,))
    pg.restart().execute("SELECT outbox.resume_destination('pull', 'public.app')")
    wait_recorded(source, 'webhook "crm"')
    emit(source, 1)
    assert receiver.wait(1)[0].path.endswith("/moved")


def test_a_server_with_only_a_consumer_is_replaced_only_on_request(source, set_up):
    first = set_up({}, relays=CONSUMER)
    wait_recorded(source, 'relay "client"')
    first.stop()
    emit(source, 1)
    second = set_up({}, relays=CONSUMER)
    source.execute(refusal(second, "no destination with an address"))
    wait_pull(second, "pulled = 1")


def test_a_standby_takes_over_after_a_clean_shutdown_and_a_former_holder_changes_nothing(source, set_up, receiver):
    first = set_up()
    wait_recorded(source, 'webhook "crm"')
    standby = set_up()
    wait_pull(standby, "state = 'waiting for lease'")
    generation = source.value("SELECT generation FROM outbox.sql_edition_lease")
    assert not source.execute("""SELECT 1 FROM pg_stat_activity WHERE usename = 'relay' AND xact_start < now() - interval '5 s'""")
    first.stop()
    emit(source, 1)
    assert first_arrivals(receiver.wait(1, timeout=15)) == in_order(1, 1)
    with pytest.raises(psycopg.errors.ObjectInUse, match="no longer has the lease"):
        roles.run(source, "relay", "SELECT outbox.release_events(%s, 0, 9e18::bigint)", (generation,))
    first.start()
    wait_pull(first, "(state, errors) = ('waiting for lease', 0)")


def test_a_server_that_has_crashed_goes_on_but_its_snapshot_waits_while_it_beats(source):
    def claim(server, generation=None):
        return roles.run(source, "relay", """SELECT answer, generation FROM outbox.claim_lease(%s, %s, '{"w": "00"}')""",
                         (server, generation))[0]

    _, generation = claim("original")
    assert claim("original", generation) == ("granted", generation)
    assert claim("original") == claim("standby") == ("taken", None)
    wait_until(lambda: claim("standby")[0] == "taken" and claim("original")[0] == "granted", 15)
    assert claim("original", generation) == ("taken", None)


def test_a_puller_without_the_lease_gets_no_event(make_server, source, set_up, receiver):
    set_up()
    source.execute("""CREATE ROLE plain LOGIN; GRANT USAGE ON SCHEMA outbox TO plain;
                      GRANT SELECT, DELETE ON outbox.sql_edition_event TO plain""")
    wait_recorded(source, 'webhook "crm"')
    other = make_server().start().install()
    other.execute(f"""CREATE EXTENSION postgres_fdw;
        CREATE SERVER app FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{source.port}', dbname 'postgres');
        CREATE USER MAPPING FOR CURRENT_USER SERVER app OPTIONS (user 'plain');
        IMPORT FOREIGN SCHEMA outbox LIMIT TO (sql_edition_event) FROM SERVER app INTO public;
        SELECT outbox.adopt('public.sql_edition_event', '{{"keep_for": 0}}')""")
    wait_pull(other, "detail ~ 'has a lease'")
    emit(source, *range(1, 21))
    assert first_arrivals(receiver.wait(20)) == in_order(1, 20) and not other.execute("TABLE outbox.event")


@pytest.mark.parametrize("statement", ["DELETE FROM", "TRUNCATE"])
def test_a_source_whose_kept_events_are_removed_has_not_gone_back(source, set_up, receiver, statement):
    receiver.answer = lambda request: 503
    pg = set_up()
    for number in 1, 2:
        emit(source, number)
        wait_pull(pg, f"pulled = {number}")
        roles.run(source, "ann", f"{statement} outbox.sql_edition_kept")
    assert "source went back" not in problems(pg)


@pytest.mark.parametrize("moves", [False, True])
def test_a_source_that_went_back_starts_a_new_epoch_and_is_reported(make_server, source, set_up, receiver, moves):
    pg = set_up()
    pg.execute("""SELECT outbox.alter_webhook('crm', '{"body": "cloudevents"}')""")
    emit(source, 1)
    wait_empty(source)
    backup = copy_of(source, make_server)
    source.restart("immediate")
    emit(source, 2)
    wait_empty(source)
    assert "source went back" not in problems(pg)

    source.stop()
    if not moves:
        backup.port = backup.settings["port"] = source.port
    emit(backup.start(), 3)
    apply_config(pg, pulls={"app": pull_entry(backup.port)})
    pg.execute("SELECT outbox.retry_now('pull', 'public.app')")
    epochs = [request.json["outboxepoch"] for request in receiver.wait(3)]
    assert epochs == [epochs[0], epochs[0], epochs[0] + ".1"]
    pg.execute("SELECT outbox.pause_destination('pull', 'public.app'), outbox.resume_destination('pull', 'public.app')")
    pg.restart()
    emit(backup, 4)
    assert receiver.wait(4)[3].json["outboxepoch"] == epochs[2] and problems(pg) == {"source went back": "failing"}
    pg.execute("SELECT " + pg.value("SELECT substring(detail FROM 'outbox.resume.*[)]') FROM outbox.problems()"))
    assert problems(pg) == {}


@pytest.mark.long
@pytest.mark.parametrize("first", ["second server", "source"])
def test_kept_events_of_1_6_arrive_whichever_server_is_updated_first(make_server, receiver, first):
    def update_second_server():
        pg.stop()
        pg.bin = current
        releases.update(pg.start())

    source = sql_edition.stock_server(make_server)
    source.execute(sql_edition.released_script("1.6"))
    sql_edition.add_puller(source)
    pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1")
    current, pg.bin = pg.bin, releases.programs("1.6")
    pg.start().install()
    apply_config(pg, webhooks={"crm": {"url": receiver.url, "critical": True}}, pulls={"app": pull_entry(source.port)})
    emit(source, 1)
    wait_empty(source)
    pg.execute("SELECT outbox.pause_destination('webhook', 'crm')")
    emit(source, 2)
    wait_until(lambda: source.execute("TABLE outbox.sql_edition_kept"))

    update_second_server() if first == "second server" else source.execute(sql_edition.SCRIPT)
    emit(source, 3)
    wait_pull(pg, "detail ~ 'SQL edition is outdated'" if first == "second server" else "errors > 0")
    source.execute(sql_edition.SCRIPT) if first == "second server" else update_second_server()
    emit(source, 4)
    pg.execute("SELECT outbox.resume_destination('webhook', 'crm')")
    wait_empty(source)
    assert [request.json["payload"]["n"] for request in receiver.accepted()] == [1, 2, 3, 4]
    assert problems(pg) == {}
