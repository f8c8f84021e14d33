"""In a container, the postmaster is process 1. It inherits orphans, and takes one that was killed for a crash."""

import os
import random
import signal
import subprocess
from contextlib import closing

import pytest

from harness import handlers, processes, seeds, senders
from harness.destinations import Redis, compare_with_log
from harness.receiver import create_webhook
from harness.waiting import wait_until

NAMESPACE = ["unshare", "--pid", "--mount-proc", "--fork", "--kill-child"]


@pytest.fixture
def pg(brokerless):
    """Its `process` is unshare, whose only child is the postmaster."""
    if subprocess.run([*NAMESPACE, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("it needs the right to create a PID namespace")
    brokerless.stop()
    brokerless.provoked.append("the sender process")
    with open(brokerless.log, "ab") as log:
        brokerless.process = subprocess.Popen(
            [*NAMESPACE, *processes.as_server_user([brokerless.bin / "postgres", "-D", brokerless.data])],
            stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=processes.environment(), cwd="/", start_new_session=True)
    yield brokerless.wait_accepting()
    for postmaster in processes.children(brokerless.process.pid):
        os.kill(postmaster, signal.SIGQUIT)
    brokerless.process.wait(30)


def descendants(pid):
    return [each for child in processes.children(pid) for each in (child, *descendants(child))]


@pytest.mark.parametrize("rounds", [2, pytest.param(20, marks=pytest.mark.long)])
def test_ending_lanes_and_senders_never_restarts_the_server(pg, receiver, note, rounds):
    postmaster, = processes.children(pg.process.pid)
    chance = random.Random(seeds.chosen())

    def running():
        return processes.senders(*processes.children(postmaster))

    def signal_senders(number):
        for pid in running():
            processes.send_signal(pid, number)

    def pause():
        pg.execute("SELECT outbox.pause_destination('relay', 'r')")
        wait_until(lambda: len(running()) <= 1)
        pg.execute("SELECT outbox.resume_destination('relay', 'r')")

    def drop():
        pg.execute("SELECT outbox.drop_webhook('a')")
        wait_until(lambda: len(running()) <= 1)
        create_webhook(pg, receiver, "a")

    def terminate():
        pg.execute("SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity WHERE backend_type = 'outbox_relay lane'")

    with closing(Redis(pg.directory)) as redis, pg.connect() as witness:
        redis.attach(pg)
        create_webhook(pg, receiver, "a")
        for step in [pause, drop, terminate] * rounds:
            handlers.emit(pg, 20, 5)
            wait_until(lambda: len(running()) >= 2)
            signal_senders(chance.choice([0, signal.SIGKILL, signal.SIGSEGV, signal.SIGSTOP]))
            step()
            signal_senders(signal.SIGCONT)
        note(f"{3 * rounds} pauses, drops and terminations, {senders.failures(pg)} failed senders: {compare_with_log(pg, redis)}")
        witness.execute("SELECT 1")
        wait_until(lambda: not [pid for pid in descendants(postmaster) if processes.state(pid) == "Z"], 5, "no zombie remains")
        assert processes.senders(postmaster) == []
    assert "reinitializing" not in pg.log_text()
