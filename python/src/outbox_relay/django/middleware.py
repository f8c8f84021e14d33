"""Makes a request's user the initiator of its writes."""

from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

from asgiref.sync import iscoroutinefunction, markcoroutinefunction
from django.http import HttpRequest, HttpResponseBase
from django.utils.functional import SimpleLazyObject

from outbox_relay.django.context import Identifier, Initiator, Source, current_source, require_app, using_source


class InitiatorMiddleware:
    """List it after AuthenticationMiddleware. It starts no transaction.

    The user is read at each write, so it can come from login() or from Django REST framework, which authenticates
    inside the view. A read loads the user only if it calls a function that might write.
    """

    sync_capable = True
    async_capable = True

    def __init__(self, get_response: Callable[[HttpRequest], Any]) -> None:
        require_app()
        self.get_response = get_response
        self.is_async = iscoroutinefunction(get_response)
        if self.is_async:
            markcoroutinefunction(self)

    def initiator_id(self, request: HttpRequest) -> Identifier | None:
        """Override this to publish something other than the user's primary key."""
        return getattr(getattr(request, "user", None), "pk", None)

    def __call__(self, request: HttpRequest) -> Any:
        _load_user_without_initiator(request)
        if self.is_async:
            return self._call_async(request)
        with using_source(self._source_for(request)):
            return _extend_to_stream(self.get_response(request))

    async def _call_async(self, request: HttpRequest) -> HttpResponseBase:
        with using_source(self._source_for(request)):
            return _extend_to_stream(await self.get_response(request))

    def _source_for(self, request: HttpRequest) -> Source:
        def source() -> Initiator:
            initiator_id = self.initiator_id(request)
            return Initiator("" if initiator_id is None else str(initiator_id))

        return source


def _load_user_without_initiator(request: HttpRequest) -> None:
    """Loading a lazy user can write, for example to rotate the session key. That write must not start a second load."""
    def load() -> Any:
        with using_source(None):
            bool(user)      # any use loads it
        return user

    user = getattr(request, "user", None)
    if type(user) is SimpleLazyObject:
        request.user = SimpleLazyObject(load)


def _extend_to_stream(response: HttpResponseBase) -> HttpResponseBase:
    """The body of a streaming response runs after the middleware has returned."""
    # Replacing the content of a file would keep the server from using sendfile().
    if response.streaming and getattr(response, "file_to_stream", None) is None:
        source = current_source.get()
        content = response.streaming_content
        response.streaming_content = _async_chunks(content, source) if response.is_async else _chunks(content, source)
        response.close = using_source(source)(response.close)    # runs the `finally` of an unfinished generator
    return response


def _chunks(content: Iterator[bytes], source: Source | None) -> Iterator[bytes]:
    """The source applies only while a chunk is produced, because the server may do other work between chunks."""
    while True:
        with using_source(source):
            chunk = next(content, None)
            source = current_source.get()   # the generator may have paused inside initiator()
        if chunk is None:
            return
        yield chunk


async def _async_chunks(content: AsyncIterator[bytes], source: Source | None) -> AsyncIterator[bytes]:
    while True:
        with using_source(source):
            chunk = await anext(content, None)
            source = current_source.get()
        if chunk is None:
            return
        yield chunk
