"""Who is logged in. A password stays in this process's memory, and the browser gets only a random token."""

import secrets
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from outbox_relay.console.database import Credentials

IDLE_LIMIT = 30 * 60        # seconds
AGE_LIMIT = 12 * 3600
RESULT_LIMIT = 5 * 60       # a form's response can contain a secret
MAX_SESSIONS = 200
MAX_SESSIONS_PER_ROLE = 20  # so that one role cannot log everybody else out


@dataclass(frozen=True, repr=False)
class Result:
    body: bytes
    status: int
    headers: list[tuple[str, str]]
    messages: list[tuple[str, str]]


@dataclass
class Submission:
    """A form that was sent. It is remembered for as long as its session, and its result for RESULT_LIMIT."""
    sent: float
    values: str | None = None
    result: Result | None = None
    lock: threading.Lock = field(default_factory=threading.Lock)


@dataclass
class Session:
    credentials: Credentials
    started: float
    used: float
    submissions: dict[str, Submission] = field(default_factory=dict)

    @contextmanager
    def submission(self, form_id: str) -> Iterator[Submission]:
        """Waits for any other request with this form."""
        found = self.submissions.setdefault(form_id, Submission(self.used))
        with found.lock:
            yield found


class Sessions:
    def __init__(self, clock: Callable[[], float] = time.time) -> None:
        self._clock = clock     # a monotonic one would stop while a laptop sleeps
        self._lock = threading.Lock()
        self._by_token: dict[str, Session] = {}

    def start(self, credentials: Credentials) -> str:
        """Returns the token. At a limit, the session that has been idle for longest ends."""
        token = secrets.token_urlsafe(32)
        with self._lock:
            self._expire()
            own = [key for key, each in self._by_token.items() if each.credentials.role == credentials.role]
            if len(own) >= MAX_SESSIONS_PER_ROLE:
                self._end_idlest(own)
            elif len(self._by_token) >= MAX_SESSIONS:
                self._end_idlest(list(self._by_token))
            self._by_token[token] = Session(credentials, self._clock(), self._clock())
        return token

    def find(self, token: str, *, is_activity: bool) -> Session | None:
        with self._lock:
            self._expire()
            session = self._by_token.get(token)
            if session and is_activity:
                session.used = self._clock()
            return session

    def end(self, token: str) -> None:
        with self._lock:
            self._by_token.pop(token, None)

    def _end_idlest(self, tokens: list[str]) -> None:
        del self._by_token[min(tokens, key=lambda token: self._by_token[token].used)]

    def _expire(self) -> None:
        now = self._clock()
        self._by_token = {token: each for token, each in self._by_token.items()
                          if now - each.used < IDLE_LIMIT and now - each.started < AGE_LIMIT}
        for session in self._by_token.values():
            for submission in list(session.submissions.values()):
                if now - submission.sent >= RESULT_LIMIT:
                    submission.result = None
