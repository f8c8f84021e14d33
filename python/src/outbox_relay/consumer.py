"""A loop around outbox.receive(), for a relay that has the option "consumer".

Each batch is one transaction, and each event a savepoint in it. So what the handler writes through the same connection
happens exactly once, and an exception undoes only the writes of its own event.
"""

import inspect
import json
import logging
import signal
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, fields
from datetime import datetime
from typing import TYPE_CHECKING, Any, Protocol
from uuid import UUID

if TYPE_CHECKING:
    import psycopg

logger = logging.getLogger(__name__)

# Beyond 64 savepoints with writes in one transaction, PostgreSQL's snapshots get slower for all sessions.
DEFAULT_MAX_EVENTS = 50
_WAIT = "2 s"       # also how long an idle consumer takes to stop
_FIRST_DELAY, _LONGEST_DELAY = 0.25, 8.0        # after 10 seconds, the server reports that no client calls
# A batch ends once it has run this long. The server ends a session that keeps its batch for minutes, which undoes its work.
_BATCH_SECONDS = 1.0

# A handler's own COMMIT would keep the writes of events that are not acknowledged. It runs this cursor's query, which fails.
_BEGIN_BATCH = "DECLARE outbox_guard CURSOR WITH HOLD FOR SELECT current_setting('a handler must not commit'); SAVEPOINT outbox_0"
_END_BATCH = "CLOSE outbox_guard"
# One round trip ends an event and begins the next, because round trips take most of the time of a short handler.
# A deferred constraint would otherwise fail at the commit, where no event can be blamed. The rollback restores its mode.
# The savepoints are numbered, so that an exception after the RELEASE cannot pass for one that has undone the event.
_NEXT_EVENT = ("SAVEPOINT constraints; SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK TO constraints;"
               " RELEASE outbox_{}; SAVEPOINT outbox_{}")


@dataclass(frozen=True)
class Event:
    """The columns of outbox.event."""

    id: int
    event_id: UUID
    event_type: str
    entity_type: str | None
    entity_id: str | None
    ordering_key: str | None
    payload: Any
    workspace_id: str | None
    project_id: str | None
    initiator_id: str | None
    initiator_type: str
    schema_version: str | None
    headers: dict[str, Any]
    created_at: datetime


class NotNow(Exception):
    """A handler raises it if it cannot work at present, and the event is not at fault.

    The loop commits the events before this one, and tries it again after a growing delay. That uses no attempt.
    """


# The drivers differ in which types they decode.
_DECODERS: dict[str, Callable[[Any], Any]] = {
    "event_id": UUID, "payload": json.loads, "headers": lambda text: json.loads(text or "{}")}
_COLUMNS = [field.name for field in fields(Event)]
_RECEIVE = "SELECT {} FROM outbox.receive(%s, %s, %s)".format(
    ", ".join(f"{name}::text" if name in _DECODERS else name for name in _COLUMNS))


class Database(Protocol):
    """A connection that opens itself when it is needed."""

    def transaction(self) -> AbstractContextManager[object]: ...

    def event(self) -> AbstractContextManager[object]:
        """After an exception, it restores what the client library keeps about the transaction, as for a savepoint of its own."""

    def execute(self, sql: str, parameters: Sequence[object] | None = None) -> list[Any]: ...

    def close(self) -> None: ...

    def is_unavailable(self, error: Exception) -> bool:
        """Whether a new connection may help."""


@dataclass(frozen=True)
class _Failure:
    event_id: str
    error: BaseException


class Loop:
    """What Consumer and the Django command share."""

    def __init__(self, database: Database, relay: str, handle: Callable[[Event], object], max_events: int) -> None:
        self._database, self._relay, self._handle, self._max_events = database, relay, handle, max_events
        self._stopping = threading.Event()
        self._delay = _FIRST_DELAY

    def stop(self) -> None:
        """Lets run() return after the current event. Another thread may call it."""
        self._stopping.set()

    def run(self) -> None:
        """Handles events until stop() is called. In the main thread, SIGTERM and SIGINT call it.

        It reconnects for as long as the server is unavailable or refuses the login. Other errors of the database, such
        as an unknown relay, are raised.
        """
        numbers = (signal.SIGTERM, signal.SIGINT) if threading.current_thread() is threading.main_thread() else ()
        # Event.set() takes a lock, which the interrupted thread may hold.
        previous = {number: signal.signal(number, lambda *_: threading.Thread(target=self.stop).start()) for number in numbers}
        try:
            self._run_batches()
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler)
            self._database.close()

    def _run_batches(self) -> None:
        while not self._stopping.is_set():
            try:
                with self._database.transaction():
                    failure = self._run_batch()
            except Exception as error:
                if not self._database.is_unavailable(error):
                    raise
                self._database.close()
                self._back_off("Reconnecting", self._first_cause(error))
                continue
            if failure is not None and isinstance(failure.error, NotNow):
                self._back_off("Trying again", failure.error)
            else:
                self._delay = _FIRST_DELAY

    def _back_off(self, action: str, cause: BaseException) -> None:
        logger.warning("%s in %s s, after %s: %s", action, self._delay, type(cause).__name__, cause)
        self._stopping.wait(self._delay)
        self._delay = min(2 * self._delay, _LONGEST_DELAY)

    def _first_cause(self, error: BaseException) -> BaseException:
        """Only the first error of a lost connection has the server's reason. The later ones say that it is closed."""
        earlier: BaseException | None = error
        while earlier is not None:
            if isinstance(earlier, Exception) and self._database.is_unavailable(earlier):
                error = earlier
            earlier = earlier.__context__
        return error

    def _run_batch(self) -> _Failure | None:
        rows = self._database.execute(_RECEIVE, (self._relay, self._max_events, _WAIT))
        if not rows:
            return None
        began = time.monotonic()
        handled: list[str] = []
        self._database.execute(_BEGIN_BATCH)
        for values in (dict(zip(_COLUMNS, row)) for row in rows):
            if self._stopping.is_set() or time.monotonic() - began > _BATCH_SECONDS:
                break
            try:
                with self._database.event():
                    result = self._handle(Event(**values | {name: decode(values[name]) for name, decode in _DECODERS.items()}))
                    self._database.execute(_NEXT_EVENT.format(len(handled), len(handled) + 1))
            except (Exception, SystemExit) as error:        # exiting would roll back, so the event would come forever
                failure = _Failure(values["event_id"], error)
                if not isinstance(failure.error, NotNow):
                    logger.error("Event %s has failed, %.1f s into its batch", failure.event_id, time.monotonic() - began,
                                 exc_info=failure.error)
                self._undo_event(len(handled))      # if the connection is lost, this fails too, and no attempt is used
                self._end_batch(handled, failure)
                return failure
            if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
                raise TypeError("The handler has returned before it has done its work. Use a function without async or yield.")
            handled.append(values["event_id"])
            self._delay = _FIRST_DELAY
        self._end_batch(handled, None)
        return None

    def _undo_event(self, number: int) -> None:
        try:
            self._database.execute(f"ROLLBACK TO outbox_{number}")
        except Exception as error:
            if self._database.is_unavailable(error):
                raise
            raise RuntimeError("The failed event's savepoint is gone. A handler must not run COMMIT or ROLLBACK.") from error

    def _end_batch(self, handled: list[str], failure: _Failure | None) -> None:
        self._database.execute(_END_BATCH)
        if not handled and failure is None:
            return
        failed = None if failure is None or isinstance(failure.error, NotNow) else failure.event_id
        text = None if failure is None else self._storable_text(failure.error)
        self._database.execute("SELECT outbox.ack_events(%s, %s::uuid[], %s, %s)", (self._relay, handled, failed, text))

    def _storable_text(self, error: BaseException) -> str:
        (is_utf8,), = self._database.execute("SELECT getdatabaseencoding() = 'UTF8' AND pg_client_encoding() = 'UTF8'")
        text = f"{type(error).__name__}: {error}".replace("\0", "\\x00")
        return text.encode("utf-8" if is_utf8 else "ascii", "backslashreplace").decode()


def is_transient(sqlstate: str | None) -> bool:
    """For an OperationalError or InternalError. A former primary refuses to write, and the client's errors have no code."""
    return sqlstate is None or sqlstate.startswith(("08", "25006", "25P03", "25P04", "40", "53", "55", "57P"))


class _Psycopg:
    def __init__(self, conninfo: str) -> None:
        import psycopg      # it is optional: Django may use psycopg 2

        self._driver, self._conninfo = psycopg, conninfo
        self._connection: psycopg.Connection[Any] | None = None

    @property
    def connection(self) -> "psycopg.Connection[Any]":
        if self._connection is None:
            # A pooler in transaction mode may not know prepared statements.
            self._connection = self._driver.connect(self._conninfo, autocommit=True, prepare_threshold=None)
            self._connection.isolation_level = self._driver.IsolationLevel.READ_COMMITTED
        return self._connection

    def transaction(self) -> AbstractContextManager[object]:
        return self.connection.transaction()

    def event(self) -> AbstractContextManager[object]:
        return nullcontext()

    def execute(self, sql: str, parameters: Sequence[object] | None = None) -> list[Any]:
        with self.connection.cursor(row_factory=self._driver.rows.tuple_row) as cursor:
            cursor.execute(sql.encode(), parameters)
            return cursor.fetchall() if cursor.description else []

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    def is_unavailable(self, error: Exception) -> bool:
        return isinstance(error, (self._driver.OperationalError, self._driver.InternalError)) and is_transient(error.sqlstate)


class Consumer(Loop):
    """Calls handle(event, connection) for each event of the relay. It needs psycopg 3.

    If the handler raises an exception, the event is retried later, and the later events of its key wait for it.
    If other events succeed meanwhile, it is a dead letter after the relay's max_attempts. If all fail, none dies.
    NotNow postpones all events instead, without a limit.
    """

    def __init__(self, conninfo: str, relay: str, handle: Callable[[Event, "psycopg.Connection[Any]"], object], *,
                 max_events: int = DEFAULT_MAX_EVENTS) -> None:
        database = _Psycopg(conninfo)
        super().__init__(database, relay, lambda event: handle(event, database.connection), max_events)
