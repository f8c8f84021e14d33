"""The rate plot. The extension keeps only totals, so the console samples them while a plot is open."""

import math
import threading
from collections import deque
from dataclasses import dataclass
from itertools import pairwise

INTERVAL = 3        # seconds between samples
WINDOW = 180        # seconds that the plot shows
MAX_SERIES = 8      # per session


@dataclass(frozen=True)
class Sample:
    time: float
    delivered: int


@dataclass(frozen=True)
class Plot:
    lines: list[list[tuple[float, float]]]      # points from (0, 0) at the bottom left to (1, 1)
    top: float
    latest: float | None


class History:
    """The recent samples of the destinations that were plotted last."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._series: dict[tuple[str, str], deque[Sample]] = {}

    def add(self, destination: tuple[str, str], sample: Sample) -> list[Sample]:
        with self._lock:
            samples = self._series.pop(destination, deque(maxlen=2 * WINDOW // INTERVAL))
            # Counters advance in steps, so two samples close together would show a spike.
            if not samples or sample.time - samples[-1].time >= INTERVAL / 2:
                samples.append(sample)
            self._series[destination] = samples
            if len(self._series) > MAX_SERIES:
                del self._series[next(iter(self._series))]
            return list(samples)


def round_up(value: float) -> float:
    """The next of 1, 2, 5, 10, 20 and so on."""
    magnitude = 10.0 ** math.floor(math.log10(max(value, 1)))
    return next(step * magnitude for step in (1, 2, 5, 10) if step * magnitude >= value)


def draw(samples: list[Sample]) -> Plot:
    """Each rate spans its two samples. The line has a gap where nobody was watching, or where a counter was reset."""
    start = samples[-1].time - WINDOW
    lines: list[list[tuple[float, float]]] = [[]]
    for before, after in pairwise(sample for sample in samples if sample.time >= start):
        seconds = after.time - before.time
        if seconds > 5 * INTERVAL or after.delivered < before.delivered:
            lines.append([])
            continue
        rate = (after.delivered - before.delivered) / seconds
        if not lines[-1]:
            lines[-1].append((before.time, rate))
        lines[-1].append((after.time, rate))
    top = round_up(max((rate for line in lines for _, rate in line), default=0))
    return Plot([[((time - start) / WINDOW, rate / top) for time, rate in line] for line in lines if line], top,
                lines[-1][-1][1] if lines[-1] else None)
