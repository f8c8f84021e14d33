"""Sends the current initiator to PostgreSQL before each statement that may write.

The settings are only ever set with SET LOCAL, so they cannot outlive the transaction and reach another client of a
connection pool. They are not reset after the statement: rule SQL and deferred triggers that run at commit see the
initiator of the last write.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any

from django.db import Error
from django.db.backends.base.base import BaseDatabaseWrapper

from outbox_relay.django import driver
from outbox_relay.django.context import NOBODY, SETTINGS, Inherited, Initiator, current_initiator, current_source
from outbox_relay.django.statements import Effect, effect_of

_SET_LOCAL = "; ".join(f"SET LOCAL {name} = %s" for name in SETTINGS)
_SET_LOCAL_IF_EMPTY = "SELECT " + ", ".join(
    f"set_config('{name}', coalesce(nullif(current_setting('{name}', true), ''), %s), true)" for name in SETTINGS)
# Citus passes on SET LOCAL, but not set_config(). It sends the whole string to the workers, so that must have nothing else.
_PROPAGATE = "citus.propagate_set_commands"
_SET_LOCAL_ON_SHARDS = f"SET LOCAL {_PROPAGATE} = 'local'; {_SET_LOCAL}; SET LOCAL {_PROPAGATE} = %s"

_has_citus: dict[str, bool] = {}    # by the alias of a database


def install(connection: BaseDatabaseWrapper, **_: object) -> None:
    if connection.vendor == "postgresql" and not isinstance(connection.execute_wrappers, _Wrappers):
        connection.execute_wrappers = _Wrappers(connection.execute_wrappers)


class _Wrappers(list[Callable[..., Any]]):
    """The application's execute wrappers, which must run outside the transaction that we open for a statement.

    Django appends and pops them, and nests them in reverse order. Ours is therefore not an entry, and is always innermost.
    """

    def __init__(self, wrappers: Iterable[Callable[..., Any]]) -> None:
        super().__init__(wrappers)
        self.setter = InitiatorSetter()

    def __reversed__(self) -> Iterator[Callable[..., Any]]:
        yield self.setter
        yield from super().__reversed__()


class InitiatorSetter:
    """The execute wrapper of one connection."""

    def __init__(self) -> None:
        # Whether the open transaction may hold an initiator, which a write without one must clear. The value itself
        # is not remembered, because a rollback to a savepoint changes it.
        self.set_in_transaction = False
        # Whether that may be one of a block or request, and so not the application's own setting.
        self.named_in_transaction = False

    def __call__(self, execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: dict[str, Any]) -> Any:
        connection = context["connection"]
        if current_source.get() is None and not self.set_in_transaction:
            return execute(sql, params, many, context)

        status = driver.transaction_status(connection)
        if status == driver.IDLE:
            self.set_in_transaction = self.named_in_transaction = False
        # In a failed transaction or on a closed connection, the statement raises its usual error.
        usable = (status in (driver.IDLE, driver.IN_TRANSACTION) and not connection.needs_rollback
                  and not driver.in_pipeline(connection))
        effect = effect_of(driver.text_of(connection, sql)) if usable else Effect.NO_EVENTS
        autocommit = status == driver.IDLE and connection.connection.autocommit
        # A server-side cursor would run its query at our COMMIT, and the driver would then hide that query's error.
        is_wrappable = effect is Effect.MAY_WRITE and not getattr(context["cursor"].cursor, "name", None)
        if effect is Effect.NO_EVENTS or autocommit and not is_wrappable:
            return execute(sql, params, many, context)

        who = current_initiator()
        if who == NOBODY and not self.set_in_transaction:
            return execute(sql, params, many, context)
        if not autocommit:
            self.set_in_transaction = True
            self.named_in_transaction |= not isinstance(who, Inherited)
            _set_initiator(connection, who, only_if_empty=not self.named_in_transaction)
            return execute(sql, params, many, context)
        if many and driver.EXECUTEMANY_COMMITS_EACH_ROW:
            with closing(_each_in_own_transaction(connection, who, params)) as rows:
                return execute(sql, rows, many, context)
        with _own_transaction(connection, who):
            return execute(sql, params, many, context)


def _set_initiator(connection: BaseDatabaseWrapper, who: Initiator, *, only_if_empty: bool, begin: bool = False) -> None:
    if connection.alias not in _has_citus:
        _has_citus[connection.alias] = driver.run(connection, "SELECT current_setting('citus.version', true) IS NOT NULL")[0][0]
    statement = _SET_LOCAL_IF_EMPTY if only_if_empty else _SET_LOCAL
    if not _has_citus[connection.alias]:
        driver.run(connection, f"BEGIN; {statement}" if begin else statement, who.settings())
        return
    if begin:
        driver.run(connection, "BEGIN")
    values = driver.run(connection, statement, who.settings())[0] if only_if_empty else who.settings()
    (previous,), = driver.run(connection, f"SHOW {_PROPAGATE}")
    driver.run(connection, _SET_LOCAL_ON_SHARDS, (*values, previous))


@contextmanager
def _own_transaction(connection: BaseDatabaseWrapper, who: Initiator) -> Iterator[None]:
    """Makes the transaction of one autocommit statement explicit, so that SET LOCAL can precede the statement.

    atomic() would take another round trip, and apply the `isolation_level` option, which psycopg 3 ignores in autocommit.
    """
    try:
        _set_initiator(connection, who, only_if_empty=isinstance(who, Inherited), begin=True)
        yield
        driver.run(connection, "COMMIT")
    finally:
        if driver.transaction_status(connection) != driver.IDLE:
            _roll_back(connection)


def _roll_back(connection: BaseDatabaseWrapper) -> None:
    try:
        if connection.connection is not None:
            driver.run(connection, "ROLLBACK")
    except Error:
        # Django believes that the connection is in autocommit mode, so later writes must not join this transaction.
        with suppress(Error):
            connection.close()


def _each_in_own_transaction(connection: BaseDatabaseWrapper, who: Initiator, rows: Iterable[Any]) -> Generator[Any, None, None]:
    """The driver executes one row before it asks for the next."""
    for row in rows:
        with _own_transaction(connection, who):
            yield row
