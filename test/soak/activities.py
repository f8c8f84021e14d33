"""The threads of the soak test, and what they count and find."""

import random
import threading
import time
from collections import Counter

from harness import processes


class Findings:
    """Counts and faults from all threads. A fault does not end the run, so that one run shows every kind."""

    def __init__(self):
        self.counts = Counter()
        self._faults = {}
        self._lock = threading.Lock()

    def count(self, what, number=1):
        with self._lock:
            self.counts[what] += number

    def fault(self, kind, example):
        with self._lock:
            self._faults.setdefault(kind, [0, example])[0] += 1

    def expect(self, kind, found, expected, where):
        if found != expected:
            self.fault(kind, f"{where}: {found!r} instead of {expected!r}")

    def faults(self):
        with self._lock:
            return [f"{kind} ({number} times), first: {example}" for kind, (number, example) in self._faults.items()]


class Activities:
    """Repeats steps in threads until the block ends. Each thread has its own random numbers, which follow from the seed."""

    def __init__(self, seed, findings):
        self._seed = seed
        self._findings = findings
        self._stop = threading.Event()
        self._threads = []

    def repeat(self, name, step, interval):
        """Calls step(chance) once per interval on average. A slow step is not made up for, so a busy machine gets less load."""
        def run():
            chance = random.Random(f"{self._seed} {name}")
            while not self._stop.is_set():
                due = time.monotonic() + chance.uniform(0, 2 * interval)
                try:
                    step(chance)
                except Exception as error:
                    self._findings.fault(f"{type(error).__name__} in {name}", str(error)[:1000])
                self._stop.wait(due - time.monotonic())

        self._threads.append(threading.Thread(target=run, name=name, daemon=True))
        self._threads[-1].start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._stop.set()
        deadline = time.monotonic() + 120
        for thread in self._threads:
            thread.join(deadline - time.monotonic())
            if thread.is_alive():
                self._findings.fault("an activity hangs", thread.name)


def runs_for(seconds, witness):
    """Waits, and returns whether the server stayed up. A restart would end the backend of the connection `witness`."""
    pid = witness.info.backend_pid
    deadline = time.monotonic() + seconds
    while processes.alive(pid) and time.monotonic() < deadline:
        time.sleep(0.1)
    return processes.alive(pid)
