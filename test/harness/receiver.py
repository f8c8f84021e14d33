"""An HTTP server on loopback that records webhook requests."""

import asyncio
import json
import socket
import ssl
import struct
import threading
import time
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from harness import node
from harness.waiting import wait_until

VERIFY = """([secret, requests]) => requests.map(([body, headers]) => {
    try { new (require("standardwebhooks").Webhook)(secret).verify(body, headers); return true }
    catch (error) { if (error.name === "WebhookVerificationError") return false; throw error } })"""


@dataclass
class Request:
    path: str
    headers: dict
    body: bytes
    at: float
    client_port: int
    method: str
    status: int = 0

    @cached_property
    def json(self):
        return json.loads(self.body)


def verified(secret, requests):
    """For each request, whether the npm package standardwebhooks accepts it."""
    return node.call(VERIFY, [secret, [(request.body.decode(), request.headers) for request in requests]])


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        length = int(self.headers.get("content-length", 0))
        request = Request(self.path, {name.lower(): value for name, value in self.headers.items()}, self.rfile.read(length),
                          time.time(), self.client_address[1], self.command)
        if len(request.body) < length:
            return
        self.server.requests.append(request)
        answer = self.server.answer(request)
        if callable(answer):
            self.close_connection = True
            return answer(self.connection)
        request.status, headers, body = answer if isinstance(answer, tuple) else (answer, {}, b"")
        self.send_response_only(request.status)
        for name, value in {**headers, "content-length": len(body)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_PATCH = do_DELETE = do_GET = do_POST

    def log_message(self, *_):
        pass


class Receiver(ThreadingHTTPServer):
    """answer(request) returns a status, a tuple (status, headers, body), or a function that takes over the socket."""

    request_queue_size = 1024

    def __init__(self, certificate=None):
        super().__init__(("127.0.0.1", 0), Handler)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate.cert_file, certificate.key_file)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if certificate else 'http'}://127.0.0.1:{self.server_port}"
        self.requests = []
        self.answer: Callable[[Request], object] = lambda request: 200
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def handle_error(self, *_):
        """The sender drops connections when it is killed or times out."""

    def accepted(self, path=None):
        return [request for request in self.requests if request.status // 100 == 2 and path in (None, request.path)]

    def wait(self, count, path=None, timeout=60):
        wait_until(lambda: len(self.accepted(path)) >= count, timeout, f"{count} requests are accepted")
        return self.accepted(path)

    def close(self):
        self.shutdown()
        self.server_close()


@contextmanager
def quick_receiver(answer):
    """Yields its URL. The usual receiver would need half an hour for millions of requests.

    answer(path, envelope) returns a status and a delay. The status None ends the connection.
    """
    class Connection(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport, self.data = transport, b""

        def data_received(self, data):
            self.data += data
            head, _, body = self.data.partition(b"\r\n\r\n")
            if body and len(body) == int(head.lower().split(b"content-length:")[1].split()[0]):
                self.data = b""
                status, delay = answer(head.split()[1].decode(), json.loads(body))
                if status is None:
                    self.transport.abort()
                else:
                    loop.call_later(delay, self.transport.write, b"HTTP/1.1 %d x\r\ncontent-length: 0\r\n\r\n" % status)

    loop = asyncio.new_event_loop()
    server = loop.run_until_complete(loop.create_server(Connection, "127.0.0.1", 0))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    loop.call_soon_threadsafe(lambda: server.close() or loop.stop())


def reset(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    socket.close(connection.detach())


def hang(connection):
    connection.recv(1)


def create_webhook(pg, receiver, name, **options):
    """Returns the secret. The path is the name."""
    return pg.value("SELECT outbox.create_webhook(%s, %s, %s) ->> 'secret'", (name, f"{receiver.url}/{name}", json.dumps(options)))


def alter_webhook(pg, name, **options):
    return pg.value("SELECT outbox.alter_webhook(%s, %s)", (name, json.dumps(options)))


def wait_webhook(pg, name, condition, timeout=60):
    wait_until(lambda: pg.value(f"SELECT {condition} FROM outbox.webhooks WHERE name = %s", (name,)), timeout,
               f"webhook {name} has {condition}")


def lose_events(pg, name, events=1):
    """Writes events for a webhook that does not accept them. It then drops all that it has, as the keeper asks at max_retained."""
    dropped, backlog = pg.execute("SELECT dropped, backlog + dead FROM outbox.webhooks WHERE name = %s", (name,))[0]
    ids = [pg.value("SELECT outbox.emit('t', '{\"n\": 0}', 'thing', 'lost')::text") for _ in range(events)]
    wait_webhook(pg, name, f"backlog + dead = {backlog + events}")
    pg.execute("INSERT INTO outbox.webhook_change (webhook_id, retry, drop_through) SELECT webhook_id, false,"
               " (SELECT max(id) FROM outbox.event) FROM outbox.webhook WHERE name = %s RETURNING outbox.wake_workers()", (name,))
    wait_webhook(pg, name, f"dropped = {dropped + backlog + events}")
    return ids


def first_arrivals(requests):
    """For the events of handlers.emit(): by key, their numbers in order of arrival, without duplicates."""
    numbers = {}
    for request in requests:
        numbers.setdefault(request.json["entity_id"], {})[request.json["payload"]["n"]] = True
    return {key: list(seen) for key, seen in numbers.items()}


def in_order(keys, per_key):
    return {str(key): list(range(1, per_key + 1)) for key in range(1, keys + 1)}
