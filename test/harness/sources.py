"""A server without the extension, whose outbox table another server pulls."""

import json
import select
import socket
import ssl
import threading
from contextlib import suppress

from harness.waiting import wait_until

PASSWORD = "hunter2"
PLANE = """
    CREATE TABLE outbox (
        id bigserial PRIMARY KEY, event_id uuid UNIQUE DEFAULT gen_random_uuid(), event_type varchar(255),
        entity_type varchar(255), entity_id uuid, payload jsonb, workspace_id uuid, project_id uuid,
        initiator_id uuid, initiator_type varchar(255) DEFAULT 'USER',
        created_at timestamptz DEFAULT now(), claimed_at timestamptz, processed_at timestamptz);
    CREATE INDEX ON outbox (id) WHERE processed_at IS NULL"""
# The events of harness.handlers.emit(), with UUIDs as keys.
INSERT = """
    INSERT INTO outbox (event_type, entity_type, entity_id, payload)
    SELECT 't', 'thing', md5((1 + mod(i, %(keys)s))::text)::uuid, jsonb_build_object('n', %(first)s + i / %(keys)s)
      FROM generate_series(0, %(keys)s::int * %(per_key)s - 1) AS i"""


def open_source(server):
    """Starts it. The ordinary role `plane` may create tables, and needs a password."""
    server.require_password("plane")
    server.start().execute(f"CREATE ROLE plane LOGIN PASSWORD '{PASSWORD}'; GRANT CREATE ON SCHEMA public TO plane")
    return server


def as_owner(source, sql, parameters=None):
    with source.connect() as session:
        session.execute("SET ROLE plane")
        session.execute(sql, parameters)


def insert(source, keys, per_key=1, first=1):
    source.execute(INSERT, {"keys": keys, "per_key": per_key, "first": first})


def import_tables(pg, port, dbname="postgres", pooler=None):
    """Makes the source's tables foreign tables in the schema `remote`, which the ordinary role `puller` owns.

    The port of a pooler applies only afterwards, because postgres_fdw changes the settings of its session.
    """
    pg.execute(f"""
        CREATE EXTENSION postgres_fdw;
        CREATE SERVER source FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{port}', dbname 'postgres');
        CREATE ROLE puller LOGIN; CREATE SCHEMA remote AUTHORIZATION puller;
        GRANT USAGE ON FOREIGN SERVER source TO puller; GRANT USAGE ON SCHEMA outbox TO puller;
        GRANT EXECUTE ON FUNCTION outbox.adopt, outbox.untrack TO puller""", dbname=dbname)
    with pg.connect(dbname, "puller") as session:
        session.execute(f"CREATE USER MAPPING FOR puller SERVER source OPTIONS (user 'plane', password '{PASSWORD}');"
                        " IMPORT FOREIGN SCHEMA public FROM SERVER source INTO remote")
    if pooler:
        pg.execute(f"ALTER SERVER source OPTIONS (SET port '{pooler}')", dbname=dbname)


def prepare(pg, source, tables=PLANE):
    as_owner(source, tables)
    import_tables(pg, source.port)


def adopt(pg, table="remote.outbox", dbname="postgres", **options):
    with pg.connect(dbname, "puller") as session:
        return session.execute("SELECT outbox.adopt(%s, %s)", (table, json.dumps(options))).fetchone()[0]


def wait_pull(pg, condition, timeout=60, dbname="postgres"):
    wait_until(lambda: pg.value(f"SELECT {condition} FROM outbox.pull_stats()", dbname=dbname), timeout,
               f"the pull has {condition}")


def pending(source):
    return source.value("SELECT count(*) FROM outbox WHERE processed_at IS NULL")


def wait_drained(source, timeout=60):
    wait_until(lambda: pending(source) == 0, timeout, "no row is pending")


def payloads(pg):
    return [row[0] for row in pg.execute("SELECT payload::text FROM outbox.event ORDER BY id")]


def problems(pg, max_delay="1 hour", dbname="postgres"):
    return dict(pg.execute("SELECT problem, severity FROM outbox.problems(%s)", (max_delay,), dbname))


class Wire:
    """Forwards TCP connections to a port on loopback. It can cut them, or swallow their data."""

    def __init__(self, port):
        self.frozen = False
        self.bytes_from_server = 0
        self._target = ("127.0.0.1", port)
        self._ends = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with suppress(OSError):
            while True:
                threading.Thread(target=self._carry, args=(self._listener.accept()[0],), daemon=True).start()

    def _carry(self, client):
        with suppress(OSError), client, socket.create_connection(self._target) as server:
            self._ends.append(client)
            while True:
                for end in select.select([client, server], [], [])[0]:
                    if not (data := end.recv(65536)):
                        return
                    self.bytes_from_server += len(data) if end is server else 0
                    if not self.frozen:
                        (server if end is client else client).sendall(data)

    def cut(self):
        while self._ends:
            with suppress(OSError):
                self._ends.pop().shutdown(socket.SHUT_RDWR)

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.cut()


class TlsWire(Wire):
    """Ends TLS in front of the source, and gathers each reply into records of 16 kB. PostgreSQL itself sends 8 kB."""

    def __init__(self, port, certificate):
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(certificate.cert_file, certificate.key_file)
        super().__init__(port)

    def _carry(self, client):
        with suppress(OSError), client, socket.create_connection(self._target) as server:
            client.recv(8)      # SSLRequest
            client.sendall(b"S")
            with self._tls.wrap_socket(client, server_side=True) as secured:
                self._ends.append(secured)
                reply = b""
                while True:
                    ready = select.select([secured, server], [], [], 0.05 if reply else None)[0]
                    if not ready:
                        secured.sendall(reply)
                        reply = b""
                    elif not (data := ready[0].recv(65536)):
                        return
                    elif ready[0] is server:
                        reply += data
                    else:
                        server.sendall(data)
