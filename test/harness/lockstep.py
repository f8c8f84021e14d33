"""Runs one script for several destinations at once, on one server whose clock they move together.

Each destination has a thread. Whatever affects the whole server happens once, when all threads have asked for it. A thread may
end early, but all must ask for the same things in the same order.
"""

import threading
import traceback
from collections.abc import Callable, Sequence

from harness import processes
from harness.breakable import Breakable
from harness.clock import Clock
from harness.postgres import Postgres
from harness.waiting import wait_until

# More busy lanes than the server has worker slots.
CROWD = """
    CREATE OR REPLACE FUNCTION dawdle(jsonb) RETURNS void LANGUAGE sql AS 'SELECT pg_sleep(0.2)';
    SELECT outbox.create_relay('crowd', '{"handler": "public.dawdle", "lanes": 32}')"""


def force_turns(pg: Postgres) -> None:
    """Makes the workers of all destinations give up their processes."""
    workers = pg.execute("SELECT pid FROM pg_stat_activity WHERE backend_type ~ '^outbox' AND datname <> 'postgres'")
    assert workers
    pg.execute(CROWD)
    pg.execute("SELECT count(outbox.emit('t', '{}', 'thing', i::text)) FROM generate_series(1, 10000) AS i")
    wait_until(lambda: not any(processes.alive(pid) for pid, in workers), 60, "every worker has ended its turn")
    pg.execute("SELECT outbox.drop_relay('crowd')")


DISTURBANCES: dict[str, Callable[[Postgres], object]] = {
    "undisturbed": lambda pg: None, "restart": Postgres.restart, "turn": force_turns}


class Lockstep:
    def __init__(self, pg: Postgres, clock: Clock, disturbance: str) -> None:
        self.now = clock.now
        self._pg, self._clock, self._disturb = pg, clock, DISTURBANCES[disturbance]
        self._changed = threading.Condition()
        self._running = self._waiting = self._steps = 0

    def advance(self, seconds: int) -> None:
        self._together(lambda: self._clock.advance(seconds))

    def disturb(self) -> None:
        self._together(lambda: self._disturb(self._pg))

    def meet(self) -> None:
        """Precedes a measurement, so that this does not include the wait for a slower destination."""
        self._together(lambda: None)

    def _together(self, action: Callable[[], object]) -> None:
        with self._changed:
            step = self._steps
            self._waiting += 1
            self._changed.wait_for(lambda: self._steps > step or self._waiting == self._running)
            if self._steps == step:
                self._steps, self._waiting = step + 1, 0
                self._changed.notify_all()
                action()

    def run(self, script: Callable[["Lockstep", Breakable], None], destinations: Sequence[Breakable]) -> None:
        """An exception ends the script of only its destination, and is added to its faults."""
        def follow(destination: Breakable) -> None:
            try:
                self.meet()
                script(self, destination)
            except Exception as error:
                destination.faults.append(str(error) if isinstance(error, AssertionError) else traceback.format_exc())
            with self._changed:
                self._running -= 1
                self._changed.notify_all()

        self._running = len(destinations)
        threads = [threading.Thread(target=follow, args=(each,), daemon=True) for each in destinations]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
