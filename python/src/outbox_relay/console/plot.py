"""The charts: the rows of outbox.history(), divided into equal steps."""

import math
from dataclasses import dataclass
from datetime import datetime, timedelta

from outbox_relay.admin.session import Row

INTERVAL = 10       # seconds between reloads
PERIODS = {"hour": (timedelta(minutes=1), 60), "day": (timedelta(minutes=15), 96)}      # the length and number of steps


@dataclass(frozen=True)
class Chart:
    values: list[float]     # the oldest first

    @property
    def top(self) -> float:
        """The next of 1, 2, 5, 10, 20 and so on."""
        highest = max(self.values)
        magnitude = 10.0 ** math.floor(math.log10(max(highest, 1)))
        return next(step * magnitude for step in (1, 2, 5, 10) if step * magnitude >= highest)

    @property
    def path(self) -> str:
        """In SVG, where a step is 1 wide and the top is 100 above the baseline. A small value must not look like none."""
        top = self.top
        return "M0 100" + "".join(f"V{100 - max(100 * value / top, 4 * (value > 0)):.1f}h1" for value in self.values) + "V100"


def draw(rows: list[Row], now: datetime, step: timedelta, steps: int) -> dict[str, Chart]:
    """Deliveries and failures per minute, spread evenly over each row's time, and the highest backlog of each step."""
    counts = {"delivered": [0.0] * steps, "failed": [0.0] * steps}
    levels: list[list[int]] = [[] for _ in range(steps + 1)]        # the first is for the time before the chart
    for row in rows:
        end = min(steps + (row["until"] - now) / step, steps)
        start = min(steps + (row["since"] - now) / step, end - 1e-6)
        for index in range(max(math.floor(start), 0), math.ceil(end)):
            share = (min(end, index + 1) - max(start, index)) / (end - start)
            for name, values in counts.items():
                values[index] += share * row[name] / (step / timedelta(minutes=1))
        levels[max(math.ceil(end), 0)].append(row["backlog"])
    backlog: list[float] = []
    level = 0
    for samples in levels:      # a backlog lasts until the next sample
        backlog.append(max(samples, default=level))
        level = samples[-1] if samples else level
    return {name: Chart(values) for name, values in (counts | {"backlog": backlog[1:]}).items()}
