"""Two PostgreSQL servers under Patroni, with etcd, all on loopback."""

import json
import signal
import urllib.request
from contextlib import suppress

import psycopg
import yaml

from harness import processes
from harness.postgres import DEFAULTS, Postgres
from harness.waiting import wait_until

DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
SYNCHRONOUS = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"


class Member:
    def __init__(self, directory, pg_config, etcd, settings):
        self.name = directory.name
        self.pg = Postgres(directory, pg_config)
        self.api = f"127.0.0.1:{processes.free_port()}"
        self.process = None
        address = f"127.0.0.1:{self.pg.port}"
        parameters = {**DEFAULTS, "unix_socket_directories": str(directory), "wal_keep_size": "256MB", **settings}
        directory.mkdir()
        processes.own(directory)
        (directory / "patroni.yaml").write_text(yaml.safe_dump({
            "scope": "test", "name": self.name, "etcd3": {"host": etcd}, "watchdog": {"mode": "off"},
            "restapi": {"listen": self.api, "connect_address": self.api},
            "bootstrap": {
                "dcs": {"ttl": 10, "loop_wait": 1, "retry_timeout": 4, "synchronous_mode": True,
                        "postgresql": {"use_pg_rewind": True, "parameters": {
                            "max_worker_processes": 8, "max_connections": 60, "wal_keep_size": "256MB"}}},
                "initdb": ["data-checksums", {"encoding": "UTF8"}, {"auth": "trust"}]},
            "postgresql": {"listen": address, "connect_address": address, "data_dir": str(self.pg.data),
                           "bin_dir": str(self.pg.bin), "pgpass": str(directory / "pgpass"), "parameters": parameters,
                           "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}}},
        }), encoding="utf-8")

    def start(self):
        self.process = processes.start(["patroni", str(self.pg.directory / "patroni.yaml")], self.pg.log, processes.environment())

    def kill(self):
        """As when its machine fails: Patroni and every process of the server end without a word."""
        if self.process is None:
            return
        processes.end(self.process, signal.SIGKILL)
        with suppress(FileNotFoundError):
            postmaster = int((self.pg.data / "postmaster.pid").read_text(encoding="ascii").split()[0])
            family = [postmaster, *processes.children(postmaster)] if str(self.pg.data) in processes.title(postmaster) else []
            for pid in family:
                processes.send_signal(pid, signal.SIGKILL)
            processes.wait_ended(family)

    def is_primary(self):
        with suppress(psycopg.OperationalError):
            return not self.pg.value("SELECT pg_is_in_recovery()")

    def request(self, path, body=None):
        with DIRECT.open(f"http://{self.api}{path}", body and json.dumps(body).encode(), timeout=60) as response:
            return response.read()


class PatroniCluster:
    def __init__(self, directory, pg_config, settings):
        directory.mkdir()
        processes.own(directory)
        client, peer = (f"http://127.0.0.1:{processes.free_port()}" for _ in range(2))
        self.members = [Member(directory / name, pg_config, client.removeprefix("http://"), settings) for name in "ab"]
        self.etcd = processes.start(
            ["etcd", "--data-dir", str(directory / "etcd"), "--listen-client-urls", client, "--advertise-client-urls", client,
             "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", f"default={peer}"],
            directory / "etcd.log", processes.environment())

    def start(self):
        for member in self.members:
            member.start()
        return self

    def dsn(self):
        ports = ",".join(str(member.pg.port) for member in self.members)
        return f"host=127.0.0.1,127.0.0.1 port={ports} user=postgres target_session_attrs=read-write connect_timeout=2"

    def wait_healthy(self):
        """Returns the primary and its synchronous standby."""
        def roles():
            with suppress(OSError):
                listed = {member["role"]: member["name"] for member in json.loads(self.members[0].request("/cluster"))["members"]}
                pair = [member for role in ("leader", "sync_standby") for member in self.members if member.name == listed.get(role)]
                with suppress(psycopg.OperationalError):
                    return len(pair) == 2 and pair[0].pg.execute(SYNCHRONOUS) and pair

        return wait_until(roles, 120, "there is a primary with a synchronous standby", interval=0.3)

    def close(self):
        for member in self.members:
            member.kill()
        processes.end(self.etcd)
