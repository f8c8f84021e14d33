"""A TCP proxy between lanes and broker that cuts, stalls or slows their connections.

It carries AMQP frame by frame, so that a cut falls where it shall, however long the names are that a connection has
sent before. And it knows which messages the broker has confirmed.
"""

import select
import socket
import threading
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass

from pika import spec
from pika.frame import Heartbeat, Method, decode_frame

from harness.confirms import Confirms

TO_BROKER, FROM_BROKER = "to the broker", "from the broker"


@dataclass(frozen=True)
class Cut:
    """The end of a connection: behind the nth frame (the first is 1) that goes in a direction, or within it. Counted
    from the first one that carries the method `since`; None: from the beginning."""

    direction: str
    frame: int
    since: type = None
    part: float = 1.0       # of the frame that still goes through


class Connection:
    """One proxied connection and the threads that carry its frames. It ends with its cut, if it has one."""

    def __init__(self, proxy, client, server, cut):
        self.cut = cut
        self.frozen = False
        self.closed = threading.Event()
        self.methods = {TO_BROKER: [], FROM_BROKER: []}     # of the frames it has carried; None: the frame has none
        self._proxy = proxy
        self._sockets = (client, server)
        confirms = Confirms(proxy.confirmed)
        for direction, source, sink, look in ((TO_BROKER, client, server, confirms.sent),
                                              (FROM_BROKER, server, client, confirms.answered)):
            threading.Thread(target=self._carry, args=(direction, source, sink, look), daemon=True).start()

    def _carry(self, direction, source, sink, look):
        waiting = b""
        try:
            while not self.closed.is_set():
                if self.frozen or not select.select([source], [], [], 0.1)[0] or self.frozen:      # also if frozen meanwhile
                    time.sleep(0.02 if self.frozen else 0)
                    if self.frozen and direction == TO_BROKER and self._proxy.fakes_heartbeats:
                        sink.sendall(Heartbeat().marshal())
                    continue
                data = source.recv(self._proxy.chunk)
                if not data:
                    break
                if self._proxy.pause:
                    time.sleep(self._proxy.pause)
                waiting = self._pass_on(direction, waiting + data, sink, look)
        except (OSError, ValueError):
            pass
        self.close()

    def _pass_on(self, direction, data, sink, look):
        """Sends the whole frames on; returns what is left."""
        while (decoded := decode_frame(data))[0]:
            size, frame = decoded
            self.methods[direction].append(type(getattr(frame, "method", None)))
            if self._is_cut(direction):
                sink.sendall(data[:int(size * self.cut.part)])
                self._proxy.was_made(self.cut)
                self.close()
                return b""
            if direction == TO_BROKER and self._proxy.poison and self._proxy.poison in data[:size]:
                self.frozen = True
                self._sockets[0].sendall(Method(0, spec.Connection.Close(541, "INTERNAL_ERROR", 0, 0)).marshal())
                while self._sockets[0].recv(65536):
                    pass
                self.close()
                return b""
            look(frame)
            sink.sendall(data[:size])
            data = data[size:]
        return data

    def _is_cut(self, direction):
        """The frame that has just been added to methods is that of the cut."""
        cut, methods = self.cut, self.methods[direction]
        if cut is None or cut.direction != direction or cut.since not in (None, *methods):
            return False
        return len(methods) - (methods.index(cut.since) if cut.since else 0) == cut.frame

    def close(self):
        self.closed.set()
        for end in self._sockets:
            try:
                end.shutdown(socket.SHUT_RDWR)      # also wakes the other thread, which would keep it open
            except OSError:
                pass
            end.close()


class Proxy:
    def __init__(self, target_port, address="127.0.0.1", port=0):
        self.target = ("127.0.0.1", target_port)
        self.connections = []
        self.fakes_heartbeats = False       # so that the broker keeps a frozen connection
        self.confirmed = set()  # message ids
        self.plan = deque()     # cuts to be made: each connection takes one, and takes it off once it is made
        self.pause = 0.0        # seconds before each chunk of `chunk` bytes
        self.chunk = 65536
        self.poison = None      # a frame with these bytes is answered as if it had crashed the broker's channel
        self._listener = socket.create_server((address, port))
        self.address, self.port = self._listener.getsockname()
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            try:
                server = socket.create_connection(self.target, timeout=5)
                server.settimeout(None)
            except OSError:
                client.close()
                continue
            self.connections.append(Connection(self, client, server, self.plan[0] if self.plan else None))
            self.plan.rotate(-1)

    def was_made(self, cut):
        with suppress(ValueError):      # by another connection, too
            self.plan.remove(cut)

    def open_connections(self):
        return [connection for connection in self.connections if not connection.closed.is_set()]

    def cut(self):
        for connection in self.open_connections():
            connection.close()

    def freeze(self):
        """Half-open: nothing goes through the connections there are, and neither end is told. New ones work."""
        for connection in self.open_connections():
            connection.frozen = True

    def slow(self, bytes_per_second, pause=0.05):
        self.chunk, self.pause = int(bytes_per_second * pause), pause

    def fast(self):
        self.chunk, self.pause = 65536, 0.0

    def close(self):
        """Nobody listens there any more; twice is as well as once."""
        if self._listener.fileno() >= 0:
            self._listener.shutdown(socket.SHUT_RDWR)
            self._listener.close()
        self.cut()
