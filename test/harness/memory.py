"""The most memory that a process was seen to use."""

import threading

from harness import processes


class PeakMemory:
    """Watches the anonymous memory of a process and its senders until finish(), which returns its peak in bytes."""

    def __init__(self, pid):
        self.peak = 0
        self._pid = pid
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)
        self._thread.start()

    def _watch(self):
        while not self._stop.wait(0.01):
            self.peak = max(self.peak, sum(map(processes.anonymous_memory, (self._pid, *processes.senders(self._pid)))))

    def finish(self):
        self._stop.set()
        self._thread.join(30)
        return self.peak
