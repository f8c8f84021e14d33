"""The sender processes of a server, and faults in them."""

import signal
import subprocess
from pathlib import Path

from harness import processes
from harness.waiting import wait_until

# With make_faulty():
GROW, BABBLE = signal.SIGUSR1, signal.SIGUSR2
GROWTH = 200 << 20
POISON = "crashes the client library"       # in a payload


def of(pg):
    return processes.senders(*processes.children(pg.process.pid))


def grow(pg, sender):
    """The lane must not see the sender halfway, or it would restart cleanly for the memory of both."""
    lane, = (pid for pid in processes.children(pg.process.pid) if sender in processes.senders(pid))
    with processes.frozen(lane):
        processes.send_signal(sender, GROW)
        wait_until(lambda: processes.anonymous_memory(sender) > GROWTH, 30, "the sender has grown")


def failures(pg):
    """The metric's sum over all lanes."""
    return sum(int(float(line.split()[-1])) for line in pg.value("SELECT outbox.metrics()").splitlines()
               if line.startswith("outbox_lane_sender_failures_total"))


def wait_failures(pg, count, timeout=60):
    wait_until(lambda: failures(pg) >= count, timeout, f"{count} senders have failed")


def preload(pg, name, compiler="cc"):
    """Restarts the server with the library that this folder's C file of that name makes."""
    library = pg.directory / f"{name}.so"
    subprocess.run([compiler, "-shared", "-fPIC", "-o", library, Path(__file__).with_name(f"{name}.c")], check=True)
    pg.environment["LD_PRELOAD"] = str(library)
    return pg.restart()


def make_faulty(pg, compiler="cc"):
    pg.provoked.append("the sender process")
    return preload(pg, "sender_faults", compiler)
