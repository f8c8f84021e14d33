"""manage.py outbox_consume RELAY HANDLER"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from django import db
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import transaction
from django.utils.module_loading import import_string

from outbox_relay.consumer import DEFAULT_MAX_EVENTS, Loop, is_transient, logger


def _call_and_log(callback: Callable[[], object]) -> None:
    try:
        callback()
    except Exception:
        logger.exception("An on_commit() callback has failed, and is not repeated")


class _Django:
    def __init__(self, alias: str) -> None:
        self._alias = alias

    @contextmanager
    def transaction(self) -> Iterator[None]:
        connection = db.connections[self._alias]
        self._begin_request()
        with transaction.atomic(using=self._alias):
            yield
            # Django drops the callbacks behind one that fails. Here they belong to other events, which are acknowledged.
            connection.run_on_commit[:] = [(savepoints, partial(_call_and_log, callback), *rest)
                                           for savepoints, callback, *rest in connection.run_on_commit]

    @contextmanager
    def event(self) -> Iterator[None]:
        connection = db.connections[self._alias]
        earlier_callbacks = len(connection.run_on_commit)
        try:
            yield
        except BaseException:
            del connection.run_on_commit[earlier_callbacks:]
            connection.set_rollback(connection.closed_in_transaction)       # a failed save() marks the whole transaction
            raise

    def _begin_request(self) -> None:
        """What Django does between requests. The loop keeps its own connection, and replaces it when that is lost."""
        db.reset_queries()
        for connection in db.connections.all(initialized_only=True):
            if connection.alias != self._alias:
                connection.close_if_unusable_or_obsolete()

    def execute(self, sql: str, parameters: Sequence[object] | None = None) -> list[Any]:
        with db.connections[self._alias].cursor() as cursor:
            cursor.execute(sql, parameters)
            return list(cursor.fetchall()) if cursor.description else []

    def close(self) -> None:
        db.connections.close_all()

    def is_unavailable(self, error: Exception) -> bool:
        """Django raises TransactionManagementError when a handler has closed the connection."""
        if isinstance(error, (db.InterfaceError, transaction.TransactionManagementError)):
            return True
        sqlstate = getattr(error.__cause__, "sqlstate", None) or getattr(error.__cause__, "pgcode", None)
        return isinstance(error, (db.OperationalError, db.InternalError)) and is_transient(sqlstate)


class Command(BaseCommand):
    help = "Calls a function for each event of a relay with a consumer, until SIGTERM or SIGINT."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("relay")
        parser.add_argument("handler", help="The dotted path of a function that takes an outbox_relay.consumer.Event.")
        parser.add_argument("--database", default=db.DEFAULT_DB_ALIAS, choices=tuple(db.connections))
        parser.add_argument("--max-events", type=int, default=DEFAULT_MAX_EVENTS, help="The most events in one transaction.")

    def handle(self, relay: str, handler: str, database: str, max_events: int, **_: object) -> None:
        try:
            function = import_string(handler)
        except ImportError as error:
            raise CommandError(f"Could not import the handler: {error}. Use a path such as shop.events.on_event.") from error
        try:
            Loop(_Django(database), relay, function, max_events).run()
        except db.Error as error:
            raise CommandError(str(error)) from error
