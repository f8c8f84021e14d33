"""Who initiates the writes of the running code.

The answer is kept in a context variable, which follows a request through sync_to_async() and async_to_sync() and is
separate for each thread and asyncio task. It reaches the database only when a statement writes: see writes.py.
"""

import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import wraps
from inspect import isasyncgenfunction, isfunction, isgeneratorfunction
from typing import Any, NamedTuple, TypeVar, cast
from uuid import UUID

from asgiref.sync import iscoroutinefunction
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured

ID_SETTING = "outbox.initiator_id"
TYPE_SETTING = "outbox.initiator_type"
SETTINGS = (ID_SETTING, TYPE_SETTING, "outbox.initiator_anonymous")

Identifier = str | int | UUID
Function = TypeVar("Function", bound=Callable[..., Any])


class Initiator(NamedTuple):
    """A rule treats an empty value as unset."""

    id: str = ""
    type: str = ""

    def settings(self) -> tuple[str, str, str]:
        """The values of SETTINGS. For a write that no user makes, the columns would name an earlier editor."""
        is_anonymous = not self.id and self.type.partition(".")[0] == "SYSTEM"
        return self.id, self.type, "on" if is_anonymous else ""


class Inherited(Initiator):
    """That of the code that has queued a task. Settings that the task makes with SQL take precedence."""


NOBODY = Initiator()

# A function, because a request's user can change after the middleware has run.
Source = Callable[[], Initiator]

current_source: ContextVar[Source | None] = ContextVar("outbox_relay_initiator", default=None)


@contextmanager
def using_source(source: Source | None) -> Iterator[None]:
    previous = current_source.get()
    current_source.set(source)
    is_foreign = False
    try:
        yield
    except GeneratorExit:
        # An abandoned generator can be finalized during another request, which must keep its own source.
        is_foreign = current_source.get() is not source
        raise
    finally:
        if not is_foreign:
            current_source.set(previous)    # reset() would fail in the context of another task


def current_initiator() -> Initiator:
    source = current_source.get()
    if source is None:
        return NOBODY
    with using_source(None):    # loading a user can write, which would ask for the user again
        return source()


def require_app() -> None:
    """Without the app, events would silently lack their initiator."""
    if not apps.is_installed("outbox_relay.django"):
        raise ImproperlyConfigured('Add "outbox_relay.django" to INSTALLED_APPS.')


class InitiatorBlock:
    """A context manager and decorator. That of contextlib would end before a coroutine has started to run."""

    def __init__(self, who: Initiator) -> None:
        self.who = who
        self.block = using_source(lambda: who)      # it refuses a second use

    def __enter__(self) -> None:
        require_app()
        self.block.__enter__()

    def __exit__(self, *error: Any) -> None:
        self.block.__exit__(*error)

    def __call__(self, function: Function) -> Function:
        """Each call gets its own block, because calls can overlap."""
        @wraps(function)
        def call(*args: Any, **kwargs: Any) -> Any:
            with InitiatorBlock(self.who):
                return function(*args, **kwargs)

        @wraps(function)
        async def call_async(*args: Any, **kwargs: Any) -> Any:
            with InitiatorBlock(self.who):
                return await function(*args, **kwargs)

        if isgeneratorfunction(function) or isasyncgenfunction(function):
            warnings.warn("@initiator has no effect on a generator. Use `with initiator()` around its writes.", stacklevel=2)
        return cast(Function, call_async if iscoroutinefunction(function) else call)


def initiator(initiator_id: Identifier | None = None, initiator_type: str | None = None) -> InitiatorBlock:
    """Names the initiator of the writes of a block or decorated function, in all databases. It starts no transaction.

    Both values replace those of an enclosing block or request. The default type is USER. Without an ID, an event takes it
    from the rule's `initiator_id` columns, unless the type is SYSTEM or starts with "SYSTEM.".
    """
    if isfunction(initiator_id):
        raise TypeError("@initiator needs arguments, such as @initiator(None, 'SYSTEM.IMPORT').")
    return InitiatorBlock(Initiator("" if initiator_id is None else str(initiator_id), initiator_type or ""))
