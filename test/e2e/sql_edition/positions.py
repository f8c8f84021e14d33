"""The source knows what each destination has got, so another second server sends only what is missing."""

import json
import time

import psycopg
import pytest

from harness import roles, sql_edition
from harness.receiver import wait_webhook
from harness.sources import problems, wait_pull
from harness.sql_edition import apply_config, expire_lease, lacking, pull_entry
from harness.waiting import wait_until

EMIT = "SELECT outbox.emit('t', jsonb_build_object('n', %s::int), 'thing', %s)"
HANDLER = """CREATE TABLE handled (n int); CREATE TABLE refused (n int);
    CREATE FUNCTION handle(event jsonb) RETURNS void LANGUAGE sql AS $$
        INSERT INTO public.handled SELECT n / (n NOT IN (TABLE public.refused))::int FROM int4(event #> '{payload,n}') AS n $$"""
RELAYS = {"handler": {"handler": "handle"}, "client": {"consumer": "postgres"}}


@pytest.fixture
def source(make_server):
    server = sql_edition.install(sql_edition.stock_server(make_server))
    sql_edition.add_puller(server)
    return server


@pytest.fixture
def new_server(make_server):
    return lambda: make_server(outbox_relay__webhook_allowed_networks="127.0.0.1")


@pytest.fixture
def set_up(new_server, source, receiver):
    """set_up(the names of the webhooks and relays, **the pull's options): a new second server."""
    def start(*names, **options):
        pg = new_server().start().install()
        pg.execute(HANDLER)
        webhooks = {name: {"url": f"{receiver.url}/{name}", "body": "envelope", "critical": True}
                    for name in names if name not in RELAYS}
        apply_config(pg, webhooks=webhooks, relays={name: RELAYS[name] for name in names if name in RELAYS},
                     pulls={"app": pull_entry(source.port, **options)})
        wait_pull(pg, "state NOT IN ('stopped', 'starting', 'connecting')")
        return pg
    return start


def emit(source, *numbers, key=None):
    return [str(source.value(EMIT, (number, key or str(number)))) for number in numbers]


def got(receiver, name):
    return [request.json["payload"]["n"] for request in receiver.accepted(f"/{name}")]


def handled(pg):
    return [n for n, in pg.execute("TABLE handled")]


def receive(pg):
    with pg.connect(autocommit=False) as session:
        rows = session.execute("SELECT event_id, (payload ->> 'n')::int FROM outbox.receive('client')").fetchall()
        if rows:
            session.execute("SELECT outbox.ack_events('client', %s)", ([event_id for event_id, _ in rows],))
    return [n for _, n in rows]


def wait_lacking(source, **expected):
    """Each destination has the numbers of its pending events, or pairs of a state and a number."""
    def found():
        return {name: [each["n"] if state == "pending" else (state, each["n"])
                       for state, each in lacking(source, f'{"relay" if name in RELAYS else "webhook"} "{name}"')]
                for name in expected}
    wait_until(lambda: not source.execute("TABLE outbox.event") and found() == expected, 30, f"the source knows {expected}")


def lose(pg, source):
    pg.destroy()
    expire_lease(source)


@pytest.mark.core
def test_a_replacement_sends_each_destination_only_what_it_lacks(source, set_up, receiver):
    names = "up", "down", "picky", "handler", "client"
    receiver.answer = lambda request: 503 if request.path.endswith("down") or (
        request.path.endswith("picky") and request.json["payload"]["n"] == 2) else 200
    first = set_up(*names)
    first.execute("INSERT INTO refused VALUES (3)")
    emit(source, 1, 2, 3, 4)
    emit(source, 5, key="3")
    taken = []
    wait_until(lambda: taken.extend(receive(first)) or len(taken) == 5)
    emit(source, 6)
    wait_lacking(source, up=[], down=[1, 2, 3, 4, 5, 6], picky=[2], handler=[3, 5], client=[6])
    lose(first, source)

    receiver.requests.clear()
    receiver.answer = lambda request: 200
    second = set_up(*names)
    emit(source, 7, key="3")
    taken = []
    wait_until(lambda: taken.extend(receive(second)) or 7 in taken)
    wait_until(lambda: not source.execute("SELECT id FROM outbox.event UNION SELECT id FROM outbox.sql_edition_kept"))
    assert [sorted(got(receiver, name)) for name in names[:3]] == [[7], [1, 2, 3, 4, 5, 6, 7], [2, 7]]
    assert (handled(second), taken, problems(second)) == ([3, 5, 7], [6, 7], {})


def test_dead_letters_stay_dead_through_two_losses_and_can_be_resent(source, set_up, receiver):
    names = "mirror", "picky", "handler"
    receiver.answer = lambda request: 400 if request.path.endswith("picky") and request.json["payload"]["n"] < 3 else 200
    pg = set_up(*names)
    pg.execute("""SELECT outbox.alter_webhook('picky', '{"retry_schedule": [1]}'); INSERT INTO refused VALUES (2), (3)""")
    emit(source, 1)
    wait_webhook(pg, "picky", "dead = 1")
    pg.execute("SELECT outbox.pause_destination('webhook', 'picky')")
    second, third = emit(source, 2, 3)
    wait_webhook(pg, "picky", "backlog = 2")
    wait_until(lambda: pg.value("SELECT count(*) = 2 FROM outbox.parked"))
    pg.execute("""SELECT outbox.skip_event('webhook', 'picky', %s), outbox.skip_event('relay', 'handler', %s),
                         outbox.skip_event('relay', 'handler', %s), outbox.resume_destination('webhook', 'picky')""",
               (second, second, third))
    pg.execute("UPDATE outbox.parked SET reason = 'refused' WHERE event_id = %s", (third,))     # it has used up its attempts
    expected = {"mirror": [], "picky": [("dead", 1), ("skipped", 2)], "handler": [("skipped", 2), ("dead", 3)]}
    wait_lacking(source, **expected)

    receiver.requests.clear()
    receiver.answer = lambda request: 200
    for number in 4, 5:
        lose(pg, source)
        pg = set_up(*names)
        emit(source, number)
        wait_lacking(source, **expected)
        assert handled(pg) == [number]
    assert got(receiver, "mirror") == got(receiver, "picky") == [4, 5]
    assert pg.value("SELECT count(*) FROM outbox.dead_letters WHERE error ~ 'former second server'") == 4
    pg.execute("SELECT outbox.resend('webhook', 'picky'), outbox.resend('relay', 'handler')")
    wait_lacking(source, mirror=[], picky=[("skipped", 2)], handler=[("skipped", 2)])
    assert (got(receiver, "mirror"), got(receiver, "picky"), handled(pg)) == ([4, 5], [4, 5, 1], [5, 3])
    assert receiver.accepted("/picky")[-1].headers["outbox-late"] == "true"


def test_a_position_outlasts_a_replacement_that_has_not_reached_it(source, set_up, receiver):
    receiver.answer = lambda request: 503 if request.path.endswith("down") or request.json["payload"]["n"] == 2 else 200
    pg = set_up("down", "picky")
    emit(source, 1, 2, 3)
    wait_lacking(source, down=[1, 2, 3], picky=[2])
    lose(pg, source)
    receiver.answer = lambda request: 503
    pg = set_up("down", "picky", paused="until the webhook is")
    pg.execute("SELECT outbox.pause_destination('webhook', 'picky'), outbox.resume_destination('pull', 'public.app')")
    emit(source, 4)
    wait_lacking(source, down=[1, 2, 3, 4], picky=[2, 4])


def test_an_old_server_sends_nothing_beside_its_successor_or_after_it(source, set_up, receiver):
    receiver.answer = lambda request: 503
    old = set_up("crm", "client")
    emit(source, 1, 2, key="k")
    wait_lacking(source, crm=[1, 2], client=[1, 2])
    old.stop()
    receiver.answer = lambda request: 200
    successor = set_up("crm", "client")
    emit(source, 3, key="k")
    taken = []
    wait_until(lambda: taken.extend(receive(successor)) or len(taken) == 3)
    wait_lacking(source, crm=[], client=[])

    old.start().execute("SELECT outbox.retry_now('webhook', 'crm')")
    wait_pull(old, "state = 'waiting for lease'")
    wait_until(lambda: problems(old, "1 s").get("awaiting source") == "failing")
    assert receive(old) == [] and got(receiver, "crm") == [1, 2, 3]
    receiver.answer = lambda request: 503
    emit(source, 4, key="k")
    wait_lacking(source, crm=[4], client=[4])
    successor.stop()
    receiver.answer = lambda request: 200
    assert wait_until(lambda: receive(old)) == [4]
    wait_lacking(source, crm=[], client=[])
    assert got(receiver, "crm") == [1, 2, 3, 4]
    wait_until(lambda: problems(old) == {})


def test_a_returning_server_keeps_the_only_copy_of_an_expired_event_as_a_dead_letter(source, set_up, receiver):
    receiver.answer = lambda request: 503
    old = set_up("crm", "client", keep_for=2)
    emit(source, 1)
    old.execute("SELECT outbox.pause_destination('webhook', 'crm')")
    emit(source, 2)
    wait_pull(old, "pulled = 2")
    wait_lacking(source, crm=[], client=[])
    old.stop()
    receiver.answer = lambda request: 200
    successor = set_up("crm", "client")
    emit(source, 3)
    assert wait_until(lambda: receive(successor)) == [3]
    wait_lacking(source, crm=[], client=[])
    successor.stop()
    old.start().execute("SELECT outbox.resume_destination('webhook', 'crm')")
    wait_until(lambda: old.value("SELECT count(*) = 4 FROM outbox.dead_letters WHERE error ~ 'expired'"))
    assert (got(receiver, "crm"), receive(old)) == ([3], [])


def test_a_returning_server_forgets_a_dead_letter_that_its_successor_has_resent(source, set_up, receiver):
    old = set_up("client")
    old.execute("SELECT outbox.create_webhook('crm', %s), outbox.pause_destination('webhook', 'crm')", (f"{receiver.url}/crm",))
    event_id, = emit(source, 1)
    wait_webhook(old, "crm", "backlog = 1")
    old.execute("SELECT outbox.skip_event('relay', 'client', %s), outbox.skip_event('webhook', 'crm', %s)", (event_id, event_id))
    wait_lacking(source, crm=[("skipped", 1)], client=[("skipped", 1)])
    old.stop()
    successor = set_up("crm", "client")
    wait_until(lambda: successor.value("SELECT count(*) = 2 FROM outbox.dead_letters"))
    assert receive(successor) == []
    wait_until(lambda: successor.value("SELECT NOT EXISTS (TABLE outbox.inherited_position)") or receive(successor))
    successor.execute("SELECT outbox.resend(kind, name, event_id) FROM outbox.dead_letters")
    assert wait_until(lambda: receive(successor)) == [1]
    wait_lacking(source, crm=[], client=[])
    successor.stop()
    old.start()
    wait_until(lambda: not old.execute("TABLE outbox.dead_letters"))


def test_a_returning_server_delivers_an_event_that_a_recovered_source_has_numbered_again(make_server, source, set_up):
    emit(source, 1)
    recovered = make_server(shared_preload_libraries="")
    old = set_up("client", paused="until the source has a lease")
    source.execute(f"{sql_edition.CLAIM_LEASE}; UPDATE outbox.sql_edition_lease SET beat_at = NULL, puller = 'x'")
    recovered.base_backup(source)
    (recovered.data / "standby.signal").unlink()

    def admit(pg):
        wait_pull(pg, "detail ~ 'allow_puller'")
        source.execute("SELECT " + pg.value("SELECT substring(detail FROM 'outbox.allow_puller[^)]*[)]') FROM outbox.pull_stats()"))
        pg.execute("SELECT outbox.retry_now('pull', 'public.app')")
    old.execute("SELECT outbox.resume_destination('pull', 'public.app')")
    admit(old)
    wait_lacking(source, client=[1])
    old.stop()
    source.stop()
    recovered.port = recovered.settings["port"] = source.port
    source = recovered.start()
    successor = set_up("client")
    admit(successor)
    wait_lacking(source, client=[1])
    successor.stop()
    admit(old.start())
    assert wait_until(lambda: receive(old)) == [1]


def test_two_copies_of_a_source_and_local_events_do_not_mix(source, set_up, receiver):
    receiver.answer = lambda request: 503 if request.json["payload"]["n"] > 7 else 200
    first = set_up("crm")
    first.stop()
    source.psql("-c", "CREATE DATABASE copy TEMPLATE postgres", dbname="template1")
    copy = pull_entry(source.port)
    copy["connection"]["dbname"] = "copy"
    apply_config(first.start(), pulls={"copy": copy})
    source.execute(EMIT, (8, "8"), dbname="copy")
    first.execute(EMIT, (9, "9"))
    emit(source, 1)
    wait_until(lambda: first.execute("SELECT is_settled FROM outbox.pull_source ORDER BY pull_id") == [(True,), (False,)]
               and got(receiver, "crm") and source.execute("TABLE outbox.sql_edition_owed", dbname="copy"))
    assert not source.execute("TABLE outbox.sql_edition_owed")
    assert first.value("SELECT count(DISTINCT split_part(headers ->> 'outbox-pulled', ':', 1)) FROM outbox.event") == 2


def test_a_running_server_stops_sending_when_another_one_has_the_lease(source, set_up, receiver):
    receiver.answer = lambda request: 503
    pg = set_up("crm")
    emit(source, 1)
    wait_lacking(source, crm=[1])
    source.execute("UPDATE outbox.sql_edition_lease SET generation = generation + 1, puller = 'another', beat_at = now()")
    wait_until(lambda: pg.value("SELECT bool_or(state = 'holding' AND detail ~ 'public.app') FROM outbox.stats()"))
    receiver.answer = lambda request: 200
    pg.execute("SELECT outbox.retry_now('webhook', 'crm')")
    time.sleep(1)
    assert got(receiver, "crm") == []
    expire_lease(source)
    assert [request.json["payload"]["n"] for request in receiver.wait(1)] == [1]


@pytest.mark.parametrize("kind", ["files", "dump"])
def test_a_restored_backup_sends_no_old_state_and_reports_what_its_handler_has_missed(source, set_up, new_server, receiver, kind):
    receiver.answer = lambda request: 503
    pg = set_up("crm", "down", "handler", "client")
    pg.execute("INSERT INTO refused VALUES (2)")
    emit(source, 1, 2, key="k")
    wait_lacking(source, crm=[1, 2], down=[1, 2], handler=[2])
    backup = new_server()
    if kind == "files":
        backup.base_backup(pg)
        (backup.data / "standby.signal").unlink()
    else:
        pg.run_client("pg_dump", "-f", dump := source.directory / "dump.sql")

    receiver.answer = lambda request: 503 if request.path.endswith("down") else 200
    pg.execute("TRUNCATE refused; SELECT outbox.retry_now('relay', 'handler'), outbox.retry_now('webhook', 'crm')")
    emit(source, 3, key="k")
    wait_lacking(source, crm=[], down=[1, 2, 3], handler=[], client=[1, 2, 3])
    lose(pg, source)
    receiver.answer = lambda request: 200
    backup.start()
    if kind == "files":
        backup.resume_restored()
    else:
        backup.psql("-f", dump)
        backup.execute("SELECT outbox.resume_destination('pull', 'public.app')")
        wait_pull(backup, "state = 'idle'")
        time.sleep(2.5)     # for a checkpoint
        backup.execute("SELECT outbox.resume_destination(kind, name) FROM outbox.destinations WHERE state = 'paused'")
    emit(source, 4, key="k")
    wait_lacking(source, crm=[], down=[], handler=[])
    assert got(receiver, "crm") == got(receiver, "down") == [1, 2, 3, 4] and handled(backup) == [1, 4]
    assert receive(backup) == [1, 2, 3, 4]
    assert problems(backup)["handlers missed events"] == "failing"
    backup.execute("SELECT " + backup.value("SELECT substring(detail FROM 'outbox.resume.*[)]') FROM outbox.problems()"
                                            " WHERE problem = 'handlers missed events'"))
    assert "handlers missed events" not in problems(backup)


def test_a_crash_needs_no_resume_and_only_a_start_waits_for_the_source(source, set_up, receiver):
    receiver.answer = lambda request: 503
    pg = set_up("crm", "handler")
    emit(source, 1, 2, key="k")
    wait_lacking(source, crm=[1, 2], handler=[])
    source.stop()
    receiver.answer = lambda request: 200 if request.json["payload"]["n"] == 1 else 503
    pg.execute("SELECT outbox.retry_now('webhook', 'crm')")
    wait_webhook(pg, "crm", "delivered = 1")
    pg.stop("immediate")
    receiver.answer = lambda request: 200
    pg.start().execute("SELECT outbox.retry_now('webhook', 'crm')")
    wait_until(lambda: "awaiting source" in problems(pg, "1 s"))
    assert got(receiver, "crm") == [1]
    source.start()
    wait_lacking(source, crm=[], handler=[])
    assert got(receiver, "crm")[-1] == 2 and handled(pg) == [1, 2]
    wait_until(lambda: problems(pg) == {})

    wait_until(lambda: pg.value("SELECT is_settled FROM outbox.pull_source"))
    source.stop()
    pg.restart().execute(EMIT, (3, "local"))
    wait_until(lambda: got(receiver, "crm")[-1] == 3)


def test_a_checkpoint_that_the_source_has_lost_is_made_again(source, set_up, receiver):
    """Behind a pooler, the connection outlives the crash."""
    receiver.answer = lambda request: 503 if request.json["payload"]["n"] == 1 else 200
    set_up("crm")
    emit(source, 1)
    wait_lacking(source, crm=[1])
    wait_until(lambda: source.execute("TABLE outbox.sql_edition_owed"))
    source.execute("""SELECT outbox.lock_lease(generation) FROM outbox.sql_edition_lease;
                      DELETE FROM outbox.sql_edition_owed; DELETE FROM outbox.sql_edition_floor;
                      UPDATE outbox.sql_edition_lease SET checkpoint = 0""")
    emit(source, 2)
    wait_lacking(source, crm=[1])


def test_the_settings_of_the_pullers_role_change_no_event(source, set_up, receiver):
    source.execute("""ALTER ROLE relay SET DateStyle = 'SQL, DMY'; ALTER ROLE relay SET TimeZone = 'Asia/Kolkata';
                      ALTER ROLE relay SET default_transaction_isolation = serializable""")
    source.execute("SELECT outbox.emit('t', '{}'); UPDATE outbox.sql_edition_event SET created_at = '2026-02-03 04:05:06Z'")
    pg = set_up("crm")
    receiver.wait(1)
    assert pg.value("SELECT created_at = '2026-02-03 04:05:06Z' FROM outbox.event")


def test_a_backfill_at_the_source_goes_to_one_destination(source, set_up, receiver):
    def backfill(**options):
        return roles.run(source, "ann", "SELECT outbox.backfill('t', %s)", (json.dumps(options),))

    roles.run(source, "ann", "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2); SELECT outbox.track('t')")
    pg = set_up("old", "new", "client")
    wait_until(lambda: source.execute("TABLE outbox.sql_edition_destination"))
    for options in {"webhook": "typo"}, {"relay": "new"}, {"webhook": "new", "relay": "client"}:
        with pytest.raises(psycopg.Error, match='second server has no|one "relay" or one "webhook"'):
            backfill(**options)
    backfill(webhook="new")
    while backfill(relay="client", where="id = 2", max_rows=1) != [(0,)]:
        pass
    emit(source, 3)
    wait_webhook(pg, "new", "delivered = 3")
    wait_webhook(pg, "old", "delivered = 1")
    assert [request.json["event_type"] for request in receiver.accepted("/old")] == ["t"]
    assert pg.execute("SELECT entity_id, headers -> 'outbox-backfill' FROM outbox.receive('client')") == [("2", 0), ("3", None)]

    wait_until(lambda: not source.execute("TABLE outbox.event"))       # the resumed pull would read the last second again
    pg.execute("SELECT outbox.pause_destination('pull', 'public.app')")
    wait_until(lambda: not pg.pids("outbox_relay pull"))
    backfill(webhook="new")
    pg.execute("SELECT outbox.drop_webhook('new'), outbox.resume_destination('pull', 'public.app')")
    wait_pull(pg, "dead = 2")
    assert len(receiver.accepted("/old")) == 1
