"""Limits failed logins for each role, against guessing its password, and for each client, against trying many roles."""

import math
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

PERIOD = 60     # seconds
MAX_PER_ROLE = 5
MAX_PER_CLIENT = 20     # higher, because all users behind a proxy are one client
MAX_ROLE_BYTES = 63     # PostgreSQL ignores the rest of a name


class TooManyFailures(Exception):
    def __init__(self, seconds: int) -> None:
        super().__init__(f"Too many failed logins. Try again in {seconds} seconds.")
        self.seconds = seconds


@dataclass(frozen=True, eq=False)
class Attempt:
    at: float
    role: bytes
    client: str


class Throttle:
    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._attempts: list[Attempt] = []

    def begin(self, role: str, client: str) -> Attempt:
        """It counts as failed until it is forgiven, so that parallel attempts cannot exceed the limit. Raises TooManyFailures."""
        with self._lock:
            new = Attempt(self._clock(), role.encode()[:MAX_ROLE_BYTES], client)
            self._attempts = [each for each in self._attempts if new.at - each.at < PERIOD]
            for earlier, limit in (([each for each in self._attempts if each.role == new.role], MAX_PER_ROLE),
                                   ([each for each in self._attempts if each.client == client], MAX_PER_CLIENT)):
                if len(earlier) >= limit:
                    raise TooManyFailures(math.ceil(earlier[0].at + PERIOD - new.at))
            self._attempts.append(new)
            return new

    def forgive(self, attempt: Attempt) -> None:
        with self._lock:
            self._attempts = [each for each in self._attempts if each is not attempt]
