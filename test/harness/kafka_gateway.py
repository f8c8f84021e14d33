"""A proxy that adds what the mock cluster lacks: TLS, SASL (PLAIN and SCRAM), and errors that depend on the request."""

import hashlib
import hmac
import ssl
import struct
import threading
from base64 import b64decode, b64encode
from socket import create_connection
from socketserver import StreamRequestHandler, ThreadingTCPServer

PRODUCE, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 0, 17, 18, 36
SASL_AUTHENTICATION_FAILED = 58


def read_frame(stream):
    return stream.read(struct.unpack(">i", stream.read(4))[0])


def framed(data):
    return struct.pack(">i", len(data)) + data


def login(mechanism, user, password):
    """A generator that takes the client's messages and yields (reply, whether it is logged in). None refuses the login."""
    message = yield
    if mechanism == "PLAIN":
        yield (b"", True) if message.split(b"\0")[1:] == [user, password] else (None, False)
    digest = "sha" + mechanism[-3:]
    name, nonce = message[3:].split(b",", 1)
    challenge = nonce + b"server,s=" + b64encode(b"salt") + b",i=4096"
    final, proof = (yield challenge, False).split(b",p=")
    transcript = b",".join([name, nonce, challenge, final])
    salted = hashlib.pbkdf2_hmac(digest, password, b"salt", 4096)
    client_key, server_key = (hmac.digest(salted, text, digest) for text in (b"Client Key", b"Server Key"))
    signature = hmac.digest(hashlib.new(digest, client_key).digest(), transcript, digest)
    valid = name[2:] == user and bytes(a ^ b for a, b in zip(b64decode(proof), signature)) == client_key
    yield b"v=" + b64encode(hmac.digest(server_key, transcript, digest)) if valid else None, valid


class Connection(StreamRequestHandler):
    disable_nagle_algorithm = True
    logged_in = False

    def handle(self):
        with create_connection(("127.0.0.1", self.server.mock.port)) as upstream, upstream.makefile("rwb") as self.upstream:
            while True:
                request = read_frame(self.rfile)
                self.wfile.write(framed(request[4:8] + self.answer(request)))

    def answer(self, request):
        gateway = self.server
        api, version, _, name_length = struct.unpack_from(">hhih", request)
        body = request[10 + name_length:]
        if api == SASL_HANDSHAKE:
            gateway.mechanisms.add(body[2:].decode())
            self.login = login(body[2:].decode(), *gateway.credentials)
            next(self.login)
            return struct.pack(">hi", 0, 1) + body
        if api == SASL_AUTHENTICATE:
            reply, self.logged_in = self.login.send(body[4:])
            error = b"Authentication failed" if reply is None else b""
            return struct.pack(">hh", SASL_AUTHENTICATION_FAILED if error else 0, len(error)) + error + framed(reply or b"")
        if api == API_VERSIONS and version > 2:
            return struct.pack(">hi", 35, 0)    # UNSUPPORTED_VERSION: the client falls back to the simple encoding
        assert self.logged_in or api == API_VERSIONS
        if api == PRODUCE and (code := gateway.produce_error(body)):
            gateway.mock.call("push_request_errors", PRODUCE, 1, code)
        self.upstream.write(framed(request))
        self.upstream.flush()
        reply = read_frame(self.upstream)[4:]
        if api == API_VERSIONS:
            count, = struct.unpack_from(">i", reply, 2)
            return struct.pack(">hi6h", 0, count + 2, SASL_HANDSHAKE, 0, 1, SASL_AUTHENTICATE, 0, 0) + reply[6:]
        return reply.replace(*(b"127.0.0.1" + struct.pack(">i", port) for port in (gateway.mock.port, gateway.port)))


class Gateway(ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, mock, user, password, certificate=None, ca_file=None):
        super().__init__(("127.0.0.1", 0), Connection)
        self.mock, self.port, self.credentials = mock, self.server_address[1], (user.encode(), password.encode())
        self.produce_error = lambda request: 0
        self.mechanisms = set()
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_verify_locations(ca_file)
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_cert_chain(certificate.cert_file, certificate.key_file)
            self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def handle_error(self, *_):
        """Either side may drop its connection."""

    def close(self):
        self.shutdown()
        self.server_close()
