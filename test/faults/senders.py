"""A sender that crashes, hangs, talks nonsense or grows is a lost connection, and ends no session."""

import json
import re
import shutil
import signal
import threading
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from harness import build, handlers, processes, senders
from harness.destinations import MockKafka, Redis, assert_no_attempt_used, compare_with_log, wait_relay
from harness.receiver import Receiver, create_webhook, first_arrivals, in_order, wait_webhook
from harness.sqs import Sqs
from harness.waiting import wait_until

KEYS = 20
MAX_IN_FLIGHT = 16
FAILURE = "SELECT detail FROM outbox.problems() WHERE problem = 'sender failed'"


class Broker:
    def __init__(self, pg, destination):
        self.pg, self.destination = pg, destination
        self.per_round = 1 if isinstance(destination, Sqs) else 10      # moto gets slower with each message
        destination.attach(pg, max_in_flight=MAX_IN_FLIGHT)

    def duplicates(self, _):
        result = compare_with_log(self.pg, self.destination)
        assert_no_attempt_used(self.pg)
        return result.duplicates

    def close(self):
        self.pg.stop()
        self.destination.close()


class Webhook:
    per_round = 10

    def __init__(self, pg):
        self.pg, self.receiver = pg, Receiver()
        create_webhook(pg, self.receiver, "a", max_in_flight=MAX_IN_FLIGHT, retry_schedule=[1])

    def duplicates(self, per_key):
        wait_webhook(self.pg, "a", f"(delivered, backlog) = ({KEYS * per_key}, 0)", 120)
        assert self.pg.execute("SELECT failed, dead, state FROM outbox.webhooks") == [(0, 0, "active")]
        assert first_arrivals(self.receiver.requests) == in_order(KEYS, per_key)
        return len(self.receiver.requests) - KEYS * per_key

    def close(self):
        self.receiver.close()


DESTINATIONS = {
    "redis": lambda pg, fixture: Redis(pg.directory),
    "kafka": lambda pg, fixture: MockKafka(),
    "sqs": lambda pg, fixture: Sqs(fixture("moto")),
}
CAUSES = {
    signal.SIGSEGV: "was terminated by signal 11",
    signal.SIGKILL: "was terminated by signal 9",
    signal.SIGSTOP: "stopped responding",
    senders.BABBLE: "sent an invalid reply",
    senders.GROW: "exceeded its memory limit",
}


@pytest.fixture
def pg(brokerless):
    brokerless.set(outbox_relay__worker_memory_limit="100MB", outbox_relay__max_in_flight_size="1MB")
    yield senders.make_faulty(brokerless)
    print(brokerless.log_text()[-4000:])


@pytest.fixture(params=["webhook", "redis", "kafka", "sqs"])
def target(request, pg):
    open_destination = DESTINATIONS.get(request.param)
    with closing(Broker(pg, open_destination(pg, request.getfixturevalue)) if open_destination else Webhook(pg)) as opened:
        yield opened


@contextmanager
def no_session_ends(pg):
    with pg.connect() as witness:
        yield
        witness.execute("SELECT 1")


def confirmed(pg):
    return pg.value("SELECT coalesce(sum(confirmed), 0) FROM outbox.stats()")


def fail_under_load(pg, faults, per_round):
    """Sends each signal to a sender that is working through a backlog. Returns the number of events per key."""
    for number, fault in enumerate(faults):
        # Until then, the sender may be one that is still starting, or an extra one for webhooks that is about to end.
        wait_until(lambda: confirmed(pg) >= KEYS * per_round * number, 120, "the last round is delivered")
        before, failed = confirmed(pg), senders.failures(pg)
        handlers.emit(pg, KEYS, per_round, first=1 + number * per_round)
        wait_until(lambda: confirmed(pg) > before, 60, "events flow", interval=0.002)
        sender, = senders.of(pg)
        if fault == senders.GROW:
            senders.grow(pg, sender)
        else:
            processes.send_signal(sender, fault)
        senders.wait_failures(pg, failed + 1)
        assert CAUSES[fault] in pg.value(FAILURE)
        assert processes.state(sender) == "X"
    return len(faults) * per_round


@pytest.mark.core("webhook")
def test_a_failed_sender_is_replaced_and_reported(pg, target):
    faults = [signal.SIGSEGV, signal.SIGKILL, senders.BABBLE]
    with no_session_ends(pg):
        assert target.duplicates(fail_under_load(pg, faults, target.per_round)) <= MAX_IN_FLIGHT * len(faults)
    assert senders.failures(pg) == len(faults)
    assert all(f"the sender process {CAUSES[fault]}" in pg.log_text() for fault in faults)
    assert pg.value("SELECT status FROM outbox.health()") == "degraded"
    pg.execute("SELECT outbox.reset_stats()")
    assert pg.execute(FAILURE) == []


def test_a_sender_that_hangs_or_grows_is_replaced(pg, target):
    with no_session_ends(pg):
        assert target.duplicates(fail_under_load(pg, [signal.SIGSTOP, senders.GROW], target.per_round)) <= MAX_IN_FLIGHT * 2


@pytest.mark.long
@pytest.mark.parametrize("fault", [signal.SIGSEGV, signal.SIGKILL, signal.SIGSTOP], ids=lambda fault: fault.name)
def test_twenty_failures_lose_nothing(pg, target, note, fault):
    with no_session_ends(pg):
        per_key = fail_under_load(pg, [fault] * 20, target.per_round)
        duplicates = target.duplicates(per_key)
    note(f"{KEYS * per_key} events, {senders.failures(pg)} failures, 0 lost, 0 out of order, {duplicates} duplicates")
    assert duplicates <= MAX_IN_FLIGHT * 20


def test_a_sender_shares_nothing_with_the_server_and_counts_in_its_memory(pg, target):
    pg.set(outbox_relay__worker_memory_limit=0)
    # As under Debian's unit, the postmaster's children get a score of their own. Raising it needs no privilege.
    pg.environment.update(PG_OOM_ADJUST_FILE="/proc/self/oom_score_adj", PG_OOM_ADJUST_VALUE="999")
    pg.restart()
    handlers.emit(pg, KEYS)
    assert target.duplicates(1) == 0
    sender, = senders.of(pg)
    for pid in pg.process.pid, *processes.children(pg.process.pid):
        maps = processes.run(["cat", f"/proc/{pid}/maps"], check=False).stdout
        assert not [name for name in ("libcurl", "librdkafka", "libhiredis") if name in maps]
    assert " rw-s " not in processes.run(["cat", f"/proc/{sender}/maps"]).stdout
    assert str(pg.data) not in processes.run(["ls", "-l", f"/proc/{sender}/fd"]).stdout
    lane = pg.value("SELECT max(pid) FROM outbox.stats()")
    assert int(Path(f"/proc/{sender}/oom_score_adj").read_bytes()) == int(Path(f"/proc/{lane}/oom_score_adj").read_bytes())
    processes.send_signal(sender, senders.GROW)
    wait_until(lambda: pg.value("SELECT sum(memory) FROM outbox.stats()") > 200 << 20)


@pytest.mark.parametrize("name", DESTINATIONS)
def test_a_message_that_crashes_every_sender_is_a_dead_letter(request, pg, name):
    handlers.emit(pg, KEYS)
    pg.execute("SELECT outbox.emit('t', %s, 'thing', 'poison')", (json.dumps(senders.POISON),))
    handlers.emit(pg, KEYS, first=2)
    with closing(DESTINATIONS[name](pg, request.getfixturevalue)) as destination, no_session_ends(pg):
        destination.attach(pg, start="beginning")
        wait_relay(pg, "(backlog, parked, dead) = (0, 0, 1)")
        assert "terminated by signal 11" in pg.value("SELECT error FROM outbox.dead_letters")
        assert len({record.body for record in destination.read(destination.route)}) == 2 * KEYS


def test_a_request_that_crashes_every_sender_fails_alone(pg, receiver):
    for name in "poisoned", "healthy":
        create_webhook(pg, receiver, name, retry_schedule=[1], event_types=[name, "t"])
    with no_session_ends(pg):
        pg.execute("SELECT outbox.emit('poisoned', %s, 'thing', 'poison')", (json.dumps(senders.POISON),))
        handlers.emit(pg, KEYS, 5)
        wait_webhook(pg, "poisoned", f"(delivered, dead, backlog) = ({KEYS * 5}, 1, 0)")
        wait_webhook(pg, "healthy", f"(delivered, failed) = ({KEYS * 5}, 0)")
    assert "terminated by signal 11" in pg.value("SELECT error FROM outbox.dead_letters")
    wait_until(lambda: len(senders.of(pg)) <= 1, what="the further senders have ended")


@pytest.mark.parametrize("is_stopped", [False, True], ids=["running", "stopped"])
@pytest.mark.parametrize("end", ["fast", "smart", "immediate", "kill the postmaster", "kill the lane"])
def test_no_sender_survives_its_lane(pg, receiver, end, is_stopped):
    create_webhook(pg, receiver, "a")
    handlers.emit(pg, 1)
    receiver.wait(1)
    sender, = senders.of(pg)
    if is_stopped:
        processes.send_signal(sender, signal.SIGSTOP)
    if end == "kill the postmaster":
        pg.crash()
    elif end == "kill the lane":
        pg.kill(*pg.pids("outbox_relay lane"))
    else:
        pg.stop(end)
    processes.wait_ended([sender], timeout=5)


def test_a_request_to_stop_that_reaches_every_process_causes_no_duplicate(pg, receiver):
    """systemd sends it to the whole control group."""
    may_answer = threading.Event()
    receiver.answer = lambda request: may_answer.wait(60) and 200
    pg.set(outbox_relay__stop_timeout="1min")
    pg.restart()
    create_webhook(pg, receiver, "a", timeout=60_000)
    handlers.emit(pg, 1)
    wait_until(lambda: receiver.requests)
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        processes.send_signal(*senders.of(pg), number)
    for function in "pg_cancel_backend", "pg_terminate_backend":
        pg.execute(f"SELECT {function}(%s)", pg.pids("outbox_relay lane"))
    wait_until(lambda: pg.value("SELECT state FROM outbox.stats()") == "stopping")
    may_answer.set()
    wait_webhook(pg, "a", "delivered = 1")
    assert (len(receiver.requests), senders.failures(pg)) == (1, 0)


def test_a_lane_that_restarts_for_its_memory_first_finishes_its_requests(pg, receiver):
    may_answer = threading.Event()
    receiver.answer = lambda request: may_answer.wait(60) and 200
    pg.set(outbox_relay__stop_timeout="100ms", outbox_relay__worker_memory_limit="150MB", outbox_relay__max_in_flight_size="64MB")
    pg.restart()
    create_webhook(pg, receiver, "a", timeout=60_000)
    handlers.emit(pg, 1)
    wait_until(lambda: receiver.requests)
    processes.send_signal(*senders.of(pg), senders.GROW)
    used = wait_until(lambda: re.search(r"uses (\d+) MB of memory", pg.log_text()))
    wait_until(lambda: pg.value("SELECT state = 'stopping' AND since < now() - interval '0.5 s' FROM outbox.stats()"))
    may_answer.set()
    wait_webhook(pg, "a", "delivered = 1")
    assert int(used[1]) > 200 and len(receiver.requests) == 1


def test_an_odd_status_fails_only_its_own_request(pg, receiver):
    receiver.answer = lambda request: lambda connection: connection.sendall(b"HTTP/2 1000\r\ncontent-length: 0\r\n\r\n")
    create_webhook(pg, receiver, "a")
    handlers.emit(pg, 1)
    wait_webhook(pg, "a", "failed > 0")
    assert senders.failures(pg) == 0


def test_kills_from_outside_do_not_blame_an_event_that_is_alone_in_flight(pg):
    with closing(Redis(pg.directory)) as redis:
        redis.attach(pg)
        redis.client.execute_command("CLIENT PAUSE", 600_000, "WRITE")
        handlers.emit(pg, 1)
        for failures in range(1, 5):
            wait_relay(pg, "in_flight = 1")
            processes.send_signal(*senders.of(pg), signal.SIGKILL)
            senders.wait_failures(pg, failures)
            wait_relay(pg, f"published = {failures + 1}")
        redis.client.execute_command("CLIENT UNPAUSE")
        wait_relay(pg, "(confirmed, refused, dead) = (1, 0, 0)")


def test_the_count_of_failures_survives_a_restart(pg):
    with closing(Webhook(pg)):
        fail_under_load(pg, [signal.SIGKILL], 1)
        pg.restart()
        assert senders.failures(pg) == 1


def test_a_library_outside_libdir_uses_the_program_beside_it_and_reports_its_absence(pg, pg_config, target):
    libdir, elsewhere = Path(build.ask(pg_config, "pkglibdir")), pg.directory / "elsewhere"
    pg.stop()
    elsewhere.mkdir()
    for library in libdir.glob("outbox_relay*.so"):
        shutil.copy(library, elsewhere)
    # The functions name $libdir, from which the server would load a second copy.
    pg.set(shared_preload_libraries="")
    pg.start().execute("UPDATE pg_proc SET probin = 'outbox_relay' WHERE probin = '$libdir/outbox_relay'")
    pg.set(shared_preload_libraries="outbox_relay", dynamic_library_path=f"{elsewhere}:$libdir")
    pg.restart()
    handlers.emit(pg, KEYS)
    senders.wait_failures(pg, 1)
    assert f'could not start "{elsewhere}/outbox_relay_sender"' in pg.value(FAILURE)
    assert "Install this program" in pg.log_text()
    wait_until(lambda: pg.execute("SELECT problem FROM outbox.problems()") == [("sender failed",)])
    shutil.copy(libdir / "outbox_relay_sender", elsewhere)
    assert target.duplicates(1) == 0
