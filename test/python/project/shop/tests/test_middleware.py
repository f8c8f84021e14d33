"""Requests go through Django's real handlers. Each test brings its view."""

import asyncio
import io

from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.contrib.auth import login, logout
from django.contrib.auth.backends import ModelBackend
from django.contrib.auth.models import User
from django.db import connection, transaction
from django.http import FileResponse, HttpResponse, StreamingHttpResponse
from django.test import AsyncClient, RequestFactory, override_settings
from django.urls import clear_url_caches, path
from rest_framework.authtoken.models import Token
from rest_framework.decorators import api_view

from outbox_relay.django import InitiatorMiddleware, initiator
from outbox_relay.django.testing import captured_events
from shop.models import Cart, Item
from shop.tests.base import CommittingTestCase, execute

urlpatterns = []


def write(request=None):
    execute("INSERT INTO shop_item (name) VALUES (random())")
    return HttpResponse()


class WritingBackend(ModelBackend):
    def get_user(self, user_id):
        write()
        return super().get_user(user_id)


class UsernameMiddleware(InitiatorMiddleware):
    def initiator_id(self, request):
        return request.user.username


@override_settings(ROOT_URLCONF=__name__)
class MiddlewareTests(CommittingTestCase):
    def setUp(self):
        self.ann, self.bob = User.objects.create(pk=1, username="ann"), User.objects.create(pk=2, username="bob")
        self.client.force_login(self.ann)

    def route(self, view):
        urlpatterns[:] = [path("", view)]
        clear_url_caches()

    def request(self, view, **headers):
        self.route(view)
        return self.client.post("/", headers=headers)

    def async_client_of(self, user):
        client = AsyncClient()
        client.force_login(user)
        return client

    def test_the_user_lasts_as_long_as_the_request(self):
        with self.assertInitiators(["1", None, None]):
            self.request(write)
            write()
            self.client.logout()
            self.request(write)

    def test_a_view_that_fails_keeps_its_writes_and_passes_on_no_user(self):
        def view(request):
            self.assertFalse(connection.in_atomic_block)
            write()
            raise ZeroDivisionError

        with self.assertInitiators(["1", None]):
            with self.assertRaises(ZeroDivisionError), self.assertLogs("django.request"):
                self.request(view)
            write()

    def test_an_atomic_view_and_its_commit_hooks_name_the_user(self):
        @transaction.atomic
        def view(request):
            transaction.on_commit(write)
            return write()

        with self.assertInitiators(["1", "1"]):
            self.request(view)

    def test_rest_framework_overrides_the_session(self):
        token = Token.objects.create(user=self.bob)
        with self.assertInitiators(["2", None]):
            self.request(api_view(["POST"])(write), Authorization=f"Token {token.key}")
            self.request(api_view(["POST"])(write))

    def test_the_user_is_read_at_each_write(self):
        def view(request):
            write()
            login(request, self.bob)
            write()
            logout(request)
            return write()

        with self.assertInitiators(["1", "2", None]):
            self.request(view)

    def test_a_request_that_only_reads_does_not_load_its_user(self):
        with self.assertNumQueries(1):
            response = self.request(lambda request: HttpResponse(Item.objects.order_by("?")))
        self.assertNotIn("Vary", response)

    @override_settings(AUTHENTICATION_BACKENDS=[f"{__name__}.WritingBackend"])
    def test_a_backend_that_writes_loads_the_user_once(self):
        self.client.force_login(self.ann)
        for view in (write, lambda request: request.user.is_authenticated and write()):
            with self.subTest(view.__name__), self.assertInitiators([None, "1"]):
                self.request(view)

    def test_a_session_that_ends_while_the_user_loads_gives_no_user(self):
        User.objects.update(password="changed")
        with self.assertInitiators([None]):
            self.request(write)

    def test_it_works_without_authentication(self):
        with self.settings(MIDDLEWARE=settings.MIDDLEWARE[-1:]), self.assertInitiators([None]):
            self.request(write)

    def test_a_subclass_chooses_the_id(self):
        middleware = [*settings.MIDDLEWARE[:-1], f"{__name__}.UsernameMiddleware"]
        with self.settings(MIDDLEWARE=middleware), self.assertInitiators(["ann"]):
            self.request(write)

    def test_async_views_that_share_a_connection_keep_their_users(self):
        async def view(request):
            for _ in range(3):
                await both_running.wait()
                await Cart.objects.acreate(total=int(request.GET["user"]))
            return HttpResponse()

        async def post_both():
            await asyncio.gather(*(client.post(f"/?user={pk}") for pk, client in clients.items()))

        both_running = asyncio.Barrier(2)
        clients = {user.pk: self.async_client_of(user) for user in (self.ann, self.bob)}
        self.route(view)
        with captured_events() as events:
            async_to_sync(post_both)()
        self.assertCountEqual([(event.payload["data"]["total"], event.initiator_id) for event in events], [(1, "1"), (2, "2")] * 3)

    def test_an_async_view_names_the_user_under_wsgi(self):
        async def view(request):
            return await sync_to_async(write)()

        with self.assertInitiators(["1"]):
            self.request(view)

    def test_a_stream_names_the_user_only_in_its_own_writes(self):
        def content():
            yield write().content
            with initiator("import"):
                yield write().content
                yield write().content
            yield write().content

        with self.assertInitiators(["1", None, "import", None, "import", None, "1", None]):
            for _ in self.request(lambda request: StreamingHttpResponse(content())):
                write()

    def test_an_abandoned_stream_passes_on_no_user(self):
        def content():
            try:
                with initiator("import"):
                    yield b""
            finally:
                write()

        with self.assertInitiators(["1", None]):
            response = self.request(lambda request: StreamingHttpResponse(content()))
            next(iter(response))
            response.close()
            write()

    def test_an_async_stream_names_the_user_only_in_its_own_writes(self):
        async def content():
            for _ in range(2):
                yield (await sync_to_async(write)()).content

        async def read():
            async for _ in await client.get("/"):
                await sync_to_async(write)()

        client = self.async_client_of(self.bob)
        self.route(lambda request: StreamingHttpResponse(content()))
        with self.assertInitiators(["2", None, "2", None]):
            async_to_sync(read)()

    def test_a_file_stays_available_to_sendfile(self):
        file = io.BytesIO(b"content")
        self.assertIs(InitiatorMiddleware(lambda request: FileResponse(file))(RequestFactory().get("/")).file_to_stream, file)
