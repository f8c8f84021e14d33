"""Whether the extension's tables and the memory of the server's processes level off."""

import statistics
import time
from collections import defaultdict
from itertools import pairwise

from harness import processes

# The slices of a partitioned table count together, because they fill and empty in turn.
TABLE_SIZES = """
    SELECT 'table ' || coalesce(pg_partition_root(oid), oid::regclass), sum(pg_total_relation_size(oid))::bigint
      FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r' GROUP BY 1"""
# Workers that take turns get a new process each time, so a series follows a name and not a process ID.
PROCESSES = """
    SELECT 'process ' || coalesce(nullif(application_name, ''), backend_type), pid FROM pg_stat_activity
     WHERE backend_type ~ '^(outbox|logical replication.* worker)' OR application_name LIKE 'soak %'"""

# Sizes fluctuate, most of all those of workers that have only just started. So a series counts as growing only if its lower
# quartile in the last third of the run exceeds its upper quartile in the middle third. The first third fills caches and the log.
#
# Steady growth from zero gives these a ratio of 1.29. Tables also follow the load, which depends on the machine.
TABLE_GROWTH = 1.15
# Memory starts at several megabytes, so a ratio would hide a leak. The slack allows for allocators that grow in steps.
SLACK = 256 * 1024
# The environment of a measured server. By default, glibc raises its thresholds after a large query, and then keeps megabytes
# that were freed. That reserve grows in steps that look like a leak, and a real leak could hide in it.
RETURN_FREED_MEMORY = {"MALLOC_MMAP_THRESHOLD_": str(128 * 1024)}


class Levels:
    def __init__(self, server, session):
        self._server = server
        self._session = session
        self._began = time.monotonic()
        self._samples = defaultdict(list)

    def sample(self, _=None):
        sizes = self._session.execute(TABLE_SIZES).fetchall()
        sizes += [(name, processes.anonymous_memory(pid)) for name, pid in self._session.execute(PROCESSES)]
        for name, size in sizes:
            if size:
                self._samples[name].append((time.monotonic() - self._began, size))

    def _sizes(self, name, seconds, parts):
        """The series, divided into this number of equal parts of the run."""
        return [[size for at, size in self._samples[name] if int(parts * at / seconds) == number] for number in range(parts)]

    def _quartiles(self, seconds):
        """For each series, its three quartiles in the middle third of the run, and those in the last third."""
        parts = {name: self._sizes(name, seconds, 3)[1:] for name in sorted(self._samples)}
        return {name: [statistics.quantiles(part) for part in both] for name, both in parts.items() if min(map(len, both)) > 1}

    def _grows_steadily(self, name, seconds):
        """Whether each of the last three sixths of the run is above the one before, as with a leak.

        A rare query still fills its plan cache after minutes, and malloc keeps what it needed for a moment. So a process can
        grow by megabytes at any time, but only in single steps.
        """
        sixths = self._sizes(name, seconds, 6)[2:]
        return all(after > before + SLACK for before, after in pairwise(statistics.median(part) for part in sixths if part))

    def check(self, seconds, findings):
        for name, (middle, last) in self._quartiles(seconds).items():
            medians = f"{middle[1] / 1024:.0f} kB, then {last[1] / 1024:.0f} kB"
            print(f"{self._server}, {name}: {medians}")
            if name.startswith("table"):
                grows = last[0] > middle[2] * TABLE_GROWTH + SLACK
            else:
                grows = last[0] > middle[2] + SLACK and self._grows_steadily(name, seconds)
            if grows:
                findings.fault(f"{name} on {self._server} does not level off", medians)

    def summary(self, seconds):
        quartiles = self._quartiles(seconds)

        def total(kind, part):
            return sum(both[part][1] for name, both in quartiles.items() if name.startswith(kind)) / 2**20

        return (f"{self._server}: tables {total('table', 0):.1f} then {total('table', 1):.1f} MB, "
                f"memory {total('process', 0):.1f} then {total('process', 1):.1f} MB")
