"""A throw-away PostgreSQL server: trusts everybody, and listens on loopback and in its own directory only."""

import os
import shutil
import signal
import subprocess
import threading
from contextlib import nullcontext
from pathlib import Path

import psycopg

from harness import processes
from harness.data_directories import DataCopies
from harness.kept_connection import KeptConnection, is_closed, is_plain
from harness.server_faults import faults_in
from harness.waiting import poll_connections, wait_until

# fsync off: what is tested is the end of processes, not of the machine; what a process has written survives it.
DEFAULTS = {
    "shared_preload_libraries": "outbox_relay",
    "listen_addresses": "127.0.0.1",
    "fsync": "off",
    "max_connections": "60",
    "max_worker_processes": "24",
    "max_prepared_transactions": "10",
    "shared_buffers": "64MB",
    "max_wal_size": "4GB",
    "log_line_prefix": "%m %e [%p] %b ",
    "log_min_messages": "info",
    "restart_after_crash": "on",
    "outbox_relay.crash_limit": "0",     # tests kill lanes as often as they like
}
# The options of a session that expects to deadlock. All others keep the default deadlock_timeout, because a worker that waits
# for a lock gives way within that time, but not within this one.
QUICK_DEADLOCKS = "-c deadlock_timeout=100ms"
ENVIRONMENT = {"LD_BIND_NOW": "1"}      # the postmaster resolves the libraries' symbols once, for all backends
# With these settings, no poll makes up for a lost wake-up.
LONGEST_POLL = {"outbox_relay__poll_interval_min": "1min", "outbox_relay__poll_interval_max": "10min"}


class Postgres:
    def __init__(self, directory, pg_config, settings=None):
        self.directory = Path(directory)
        self.data = self.directory / "data"
        self.log = self.directory / "postgres.log"
        self.bin = Path(pg_config).parent
        self.port = processes.free_port()
        self.settings = {**DEFAULTS, **(settings or {})}
        self.environment = {}       # variables that the server is started with
        self.wrapper = []           # a command that runs the server, such as valgrind
        self.process = None
        self.preinstalled = False   # its template had the extension
        self.provoked = []          # texts of the faults that its test causes on purpose
        self.copies = DataCopies(self.data)     # if it serves as a template
        self._template = None
        self._faults = []           # what its log showed when it was removed
        self._kept = KeptConnection(lambda: self.connect(prepare_threshold=None))

    # Life

    def create(self, template=None):
        """Makes the data directory: by initdb, or as a copy of a stopped server's."""
        self.directory.mkdir(parents=True, exist_ok=True)
        processes.own(self.directory)
        if template is None:
            processes.run([str(self.bin / "initdb"), "-D", str(self.data), "-U", "postgres", "-A", "trust",
                           "-E", "UTF8", "--locale=C.UTF-8", "--data-checksums", "--no-sync"], timeout=120)
        else:
            template.copies.take(self.data)
            self._template = template
            self.preinstalled = template.preinstalled
        self.log.touch()
        processes.own(self.log)
        return self

    def install(self):
        """Creates the extension in the database postgres, unless the template had it."""
        if not self.preinstalled:
            self.execute("CREATE EXTENSION outbox_relay")
        return self

    def move(self, directory):
        """Lets a server that is not running live in another directory from now on."""
        processes.run(["cp", "-a", str(self.data), str(directory / "data")], timeout=120)
        self.data = directory / "data"
        (self.data / "outbox_relay.identity").unlink(missing_ok=True)       # it would count as a copy

    def snapshot(self, stopped):
        """Makes the data directory anew, as a disk snapshot would. That keeps the inodes, so the copy cannot tell by them."""
        shutil.rmtree(self.data)
        processes.run(["cp", "-a", str(stopped.data), str(self.data)], timeout=120)
        (self.data / "outbox_relay.identity").unlink(missing_ok=True)
        return self

    def base_backup(self, primary):
        """Makes the data directory anew, as a standby's of a running server."""
        shutil.rmtree(self.data)
        processes.run([str(self.bin / "pg_basebackup"), "-D", str(self.data), "-d", primary.dsn(), "-X", "stream", "-R",
                       "--checkpoint=fast", "--no-sync"], timeout=120)

    def resume_restored(self):
        """The manual's step after a recovery from a physical backup."""
        self.execute("SELECT outbox.resume_restored()")
        return self

    def upgrade(self, old, *options):
        """Takes over the databases of a stopped server, of the same version or an older one, by pg_upgrade."""
        self._write_settings()
        processes.run([str(self.bin / "pg_upgrade"), "-U", "postgres", "-b", str(old.bin), "-d", str(old.data),
                       "-B", str(self.bin), "-D", str(self.data), "-p", str(old.port), "-P", str(self.port), "--no-sync",
                       *options], timeout=300, cwd=self.directory)
        return self

    def start_standby(self, primary):
        self.settings["primary_conninfo"] = primary.dsn()
        return self.start()

    def start(self, timeout=60):
        return self.launch().wait_accepting(timeout)

    def launch(self):
        """Starts it without waiting for what it does first: recovery."""
        self._kept.close()
        self._write_settings()
        command = [*self.wrapper, str(self.bin / "postgres"), "-D", str(self.data)]
        self.process = processes.start(command, self.log, processes.environment(**ENVIRONMENT | self.environment))
        return self

    def wait_accepting(self, timeout=60):
        wait_until(self._accepts, timeout, f"server accepts connections (see {self.log})")
        return self

    def stop(self, mode="fast", timeout=60):
        """Stops as pg_ctl does (smart, fast, immediate) and waits for the end of the whole server."""
        self._kept.close()
        if not self.running():
            return
        family = [self.process.pid, *processes.children(self.process.pid)]
        self.process.send_signal({"smart": signal.SIGTERM, "fast": signal.SIGINT, "immediate": signal.SIGQUIT}[mode])
        try:
            self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            self._end_hard(family)
            raise AssertionError(f"the server did not stop ({mode}) within {timeout:g} s") from None
        processes.wait_ended(family)

    def restart(self, mode="fast"):
        self.stop(mode)
        return self.start()

    def crash(self, frozen=()):
        """kill -9 of the postmaster; its children notice and end by themselves, but the frozen ones, which are killed."""
        family = [self.process.pid, *processes.children(self.process.pid)]
        self.process.kill()
        for pid in frozen:
            processes.send_signal(pid, signal.SIGKILL)
        self.process.wait(10)
        processes.wait_ended(family)

    def destroy(self):
        """Ends the server whatever state it is in."""
        if self.running():
            try:
                self.stop("immediate", timeout=20)
            except AssertionError:
                pass

    def remove(self):
        was_running = self.running()        # otherwise another program, such as Patroni, may be using the directory
        self.destroy()
        self._faults = self.faults()
        if self._template and was_running:
            self._template.copies.give_back(self.directory / "data")
        shutil.rmtree(self.directory, ignore_errors=True)

    def running(self):
        return self.process is not None and self.process.poll() is None

    def _end_hard(self, family):
        for pid in family:
            processes.send_signal(pid, signal.SIGKILL)
        self.process.wait(10)

    def _accepts(self):
        if self.process.poll() is not None:
            raise AssertionError(f"the server ended while starting:\n{self.log_text()[-3000:]}")
        try:
            psycopg.connect(self.dsn(), connect_timeout=2).close()
        except psycopg.OperationalError:
            return False
        return True

    # Settings

    def set(self, **settings):
        """Changes postgresql.conf and reloads; two underscores in a name stand for a dot. None takes a line out."""
        for name, value in settings.items():
            name = name.replace("__", ".")
            if value is None:
                self.settings.pop(name, None)
            else:
                self.settings[name] = str(value)
        self._write_settings()
        self._kept.close()
        if self.running():
            self.process.send_signal(signal.SIGHUP)

    def require_password(self, role: str) -> None:
        """From the next start or reload on. All other roles are trusted."""
        rules = self.data / "pg_hba.conf"
        rules.write_text(f"host all {role} 127.0.0.1/32 scram-sha-256\n" + rules.read_text(encoding="utf-8"), encoding="utf-8")

    def _write_settings(self):
        own = {"port": str(self.port), "unix_socket_directories": str(self.directory)}
        lines = [f"{name} = '{value}'" for name, value in {**self.settings, **own}.items()]
        # A process that is still handling the previous reload must not read half a file.
        conf = self.data / "postgresql.auto.conf.new"
        conf.write_text("\n".join(lines) + "\n", encoding="utf-8")
        processes.own(conf)
        conf.replace(conf.with_suffix(""))

    # Clients

    def dsn(self, dbname="postgres", user="postgres"):
        return f"host=127.0.0.1 port={self.port} dbname={dbname} user={user}"

    def client_variables(self, dbname="postgres", user=None):
        """The environment variables that lead a client program to this server. Without a user, the program chooses one."""
        return {"PGHOST": "127.0.0.1", "PGPORT": str(self.port), "PGDATABASE": dbname} | ({"PGUSER": user} if user else {})

    def connect(self, dbname="postgres", user="postgres", **options):
        options.setdefault("autocommit", True)
        options.setdefault("connect_timeout", 10)
        return psycopg.connect(self.dsn(dbname, user), **options)

    def session(self, dbname="postgres"):
        """A context with a new connection or, inside wait_until, with the one of the previous poll."""
        shared, dsn = poll_connections.get(), self.dsn(dbname)
        if shared is None:
            return self.connect(dbname)
        if dsn in shared and is_closed(shared[dsn]):
            shared.pop(dsn).close()
        if dsn not in shared:
            shared[dsn] = self.connect(dbname, prepare_threshold=None)
        return nullcontext(shared[dsn])

    def _connection_for(self, sql, dbname):
        if dbname == "postgres" and is_plain(sql):
            return self._kept.borrow()
        self._kept.close()      # the statement may need a database for itself, or change the defaults of new sessions
        return self.session(dbname)

    def execute(self, sql, parameters=None, dbname="postgres"):
        """Runs one statement; returns its rows, if it has any."""
        with self._connection_for(sql, dbname) as session:
            cursor = session.execute(sql, parameters)
            return cursor.fetchall() if cursor.description else None

    def value(self, sql, parameters=None, dbname="postgres"):
        return self.execute(sql, parameters, dbname)[0][0]

    def version_number(self):
        return int(self.value("SHOW server_version_num"))

    def offers(self, extension):
        return self.value("SELECT %s IN (SELECT name FROM pg_available_extensions)", (extension,))

    def run_client(self, program, *arguments, dbname="postgres", user="postgres", timeout=300, check=True):
        """Output of a client program such as pg_dump, run against this server."""
        self._kept.close()
        command = [str(part) for part in (self.bin / program, *arguments)]
        environment = processes.environment(**self.client_variables(dbname, user))
        return processes.run(command, timeout=timeout, check=check, env=environment).stdout

    def psql(self, *arguments, **options):
        """Output of psql, which stops at the first error."""
        return self.run_client("psql", "-X", "-v", "ON_ERROR_STOP=1", *arguments, **options)

    def log_text(self):
        return self.log.read_text(encoding="utf-8", errors="replace")

    def faults(self):
        """The lines of its log that a healthy server never writes, except those that its test has provoked."""
        if not self.log.exists():
            return self._faults
        return [line for line in faults_in(self.log_text()) if not any(text in line for text in self.provoked)]

    # Processes

    def pids(self, backend_type, dbname=None):
        """Processes of the kind that pg_stat_activity calls backend_type (LIKE)."""
        rows = self.execute("SELECT pid FROM pg_stat_activity WHERE backend_type LIKE %s"
                            " AND (%s::text IS NULL OR datname = %s) ORDER BY pid", (backend_type, dbname, dbname))
        return [pid for (pid,) in rows]

    def _is_asleep(self, pid):
        return bool(self.execute("SELECT 1 FROM pg_stat_activity WHERE pid = %s AND xact_start IS NULL"
                                 " AND wait_event_type IN ('Activity', 'Extension')", (pid,)))

    def _has_stopped_asleep(self, pid):
        """A process that stopped while it held a lock would block the query forever, so a timer resumes it."""
        rescue = threading.Timer(5, os.kill, (pid, signal.SIGCONT))
        rescue.start()
        try:
            is_asleep = self._is_asleep(pid)
        finally:
            rescue.cancel()
            rescue.join()
        return is_asleep and processes.state(pid) == "T"

    def try_freeze(self, pid):
        """kill -STOP of a background process if it sleeps outside a transaction. At any other moment it may hold a
        lock, for which the test would wait forever."""
        if not self._is_asleep(pid):
            return False
        processes.send_signal(pid, signal.SIGSTOP)
        wait_until(lambda: processes.state(pid) in "TX", interval=0.001)
        if self._has_stopped_asleep(pid):
            return True
        processes.send_signal(pid, signal.SIGCONT)
        return False

    def freeze(self, pid):
        wait_until(lambda: self.try_freeze(pid), what=f"process {pid} sleeps", interval=0.01)

    def frozen(self, pid):
        return processes.frozen(pid, stop=self.freeze)

    def kill(self, pid):
        """kill -9 of one process of this server: the postmaster ends all others and starts anew. Returns when the
        server accepts connections again."""
        if pid not in processes.children(self.process.pid):
            raise AssertionError(f"{pid} is not a process of this server")
        with self.connect() as witness:
            os.kill(pid, signal.SIGKILL)
            try:
                witness.execute("SELECT pg_sleep(30)")
            except psycopg.OperationalError:
                return self.wait_accepting()
        raise AssertionError("the server did not notice that one of its processes was killed")
