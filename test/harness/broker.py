"""A throw-away RabbitMQ on loopback, started directly: no wrapper, one plugin, an epmd of its own."""

import json
import os
import shutil
import signal
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pika

from harness import processes
from harness.waiting import wait_until

PROGRAMS = Path(os.environ.get("OUTBOX_RABBITMQ_BIN", "/usr/lib/rabbitmq/bin"))

CONFIGURATION = """\
listeners.tcp.1 = 127.0.0.1:{port}
loopback_users = none
disk_free_limit.absolute = 50MB
vm_memory_high_watermark.relative = 0.6
log.console = false
log.file.level = info
"""


# Only clients whose certificate comes from the authority get in.
TLS_CONFIGURATION = """\
listeners.ssl.1 = 127.0.0.1:{tls_port}
ssl_options.cacertfile = {tls.ca_file}
ssl_options.certfile = {directory}/shown.pem
ssl_options.keyfile = {directory}/shown.key
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = true
"""

# Erlang flags for a broker that shares its cores with many others.
SMALL = "+S 1 +SDcpu 1 +SDio 2 +P 32768 +Q 4096"

# A channel interceptor that turns passive declarations into ordinary ones, except those of leases.
# The third element of the method is the name. The flag "passive" is the fourth for a queue, and the fifth for an exchange.
NO_PASSIVE = [
    "-module(no_passive).", "-behaviour(rabbit_channel_interceptor).", "description() -> [].", "init(_) -> none.",
    "applies_to() -> ['queue.declare', 'exchange.declare'].",
    'intercept(M, Content, _) when binary_part(element(3, M), 0, 13) =:= <<"outbox_relay.">> -> {M, Content};'
    " intercept(M, _, _) when element(1, M) =:= 'exchange.declare' -> {setelement(5, M, false), none};"
    " intercept(M, _, _) when element(4, M) -> {setelement(4, M, false), none};"
    " intercept(M, Content, _) -> {M, Content}.",
]


class Broker:
    """tls: an Authority (harness/certificates.py); it then also listens for TLS."""

    def __init__(self, directory, tls=None, flags=SMALL):
        self.flags = flags
        self.directory = Path(directory)
        self.tls = tls
        self.tls_port = processes.free_port() if tls else None
        self.log = self.directory / "output.log"
        self.port = processes.free_port()
        self.epmd_port = processes.free_port()
        self.dist_port = processes.free_port()
        self.process = None
        self.epmd = None
        self.vhost = "%2f"      # of url() and of the clients
        self._alarm = False
        self._stopped = False   # RabbitMQ is, but not its Erlang VM

    # Life

    def create(self):
        self.directory.mkdir(parents=True, exist_ok=True)
        configuration = CONFIGURATION.format(port=self.port)
        if self.tls:
            self.certificate = self.tls.issue("broker", "DNS:localhost")
            self._present(self.certificate)
            configuration += TLS_CONFIGURATION.format(tls_port=self.tls_port, tls=self.tls, directory=self.directory)
        plugin = "rabbitmq_auth_mechanism_ssl" if self.tls else "rabbitmq_consistent_hash_exchange"
        for name, text in (("rabbitmq.conf", configuration), ("enabled_plugins", f"[{plugin}].\n")):
            (self.directory / name).write_text(text, encoding="ascii")
        for name in ("home", "mnesia", "log"):
            (self.directory / name).mkdir()
            processes.own(self.directory / name)
        processes.own(self.directory)
        self.log.touch()
        return self

    def start(self, timeout=300):
        self.launch()
        return self.wait_ready(timeout)

    def launch(self):
        self._alarm = False     # an alarm does not outlive the process
        if self.epmd is None or self.epmd.poll() is not None:
            command = ["epmd", "-port", str(self.epmd_port), "-address", "127.0.0.1"]
            self.epmd = processes.start(command, self.log, self._environment())
            wait_until(lambda: _listens(self.epmd_port), 10, "epmd listens")
        if self._stopped and self.process.poll() is None:
            self.evaluate("rabbit:start()")
        else:
            self.process = processes.start([str(PROGRAMS / "rabbitmq-server")], self.log, self._environment())
        self._stopped = False

    def wait_ready(self, timeout=300):
        wait_until(self.accepts, timeout, f"broker accepts connections (see {self.directory})", interval=0.1)
        return self

    def stop(self):
        """Orderly stop: what is durable is on disk. As with `rabbitmqctl stop_app`, the VM stays: booting it is the slow part."""
        self.evaluate("rabbit:stop()")
        self._stopped = True

    def kill(self):
        """kill -9."""
        self.process.kill()
        self.process.wait(10)

    def restart(self):
        self.stop()
        return self.start()

    def destroy(self):
        for process in (self.process, self.epmd):
            if process is not None and process.poll() is None:
                process.kill()
                process.wait(10)

    def remove(self):
        self.destroy()
        shutil.rmtree(self.directory, ignore_errors=True)

    def log_text(self):
        return "".join(path.read_text(encoding="utf-8", errors="replace")
                       for path in sorted((self.directory / "log").glob("*.log")))

    def running(self):
        return self.process is not None and self.process.poll() is None and not self._stopped

    @contextmanager
    def suspended(self):
        """kill -STOP: a broker that stops reading, and answers nobody."""
        with processes.frozen(self.process.pid):
            yield

    def recover(self):
        """Whatever was done to it: the broker runs again, and takes messages."""
        if not self.running():
            self.start()
        self.process.send_signal(signal.SIGCONT)
        if self._alarm:
            self.unblock()

    def accepts(self):
        if self.process.poll() is not None:
            raise AssertionError(f"the broker ended while starting:\n{self.log.read_text(errors='replace')[-3000:]}")
        if not _listens(self.port):
            return False
        try:
            self.connect(attempts=1).close()
        except pika.exceptions.AMQPError:
            return False
        return True

    def _environment(self):
        # "detached" makes the start script become the Erlang machine: its pid is the one we know.
        return processes.environment(
            HOME=str(self.directory / "home"),
            detached="true",
            ERL_EPMD_PORT=str(self.epmd_port),
            ERL_EPMD_ADDRESS="127.0.0.1",
            RABBITMQ_NODENAME=f"outbox_{self.port}@localhost",
            RABBITMQ_DIST_PORT=str(self.dist_port),
            RABBITMQ_CONFIG_FILE=str(self.directory / "rabbitmq.conf"),
            RABBITMQ_CONF_ENV_FILE="/dev/null",
            RABBITMQ_ADVANCED_CONFIG_FILE=str(self.directory / "advanced.config"),
            RABBITMQ_ENABLED_PLUGINS_FILE=str(self.directory / "enabled_plugins"),
            RABBITMQ_MNESIA_BASE=str(self.directory / "mnesia"),
            RABBITMQ_LOG_BASE=str(self.directory / "log"),
            RABBITMQ_PID_FILE=str(self.directory / "pid"),
            # An idle machine gives the processor back at once.
            RABBITMQ_CTL_ERL_ARGS="+S 1 +sbwt none +sbwtdcpu none +sbwtdio none",
            RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=self.flags + " +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}",
        )

    # Administration

    def ctl(self, *arguments, timeout=300):
        """Output of rabbitmqctl."""
        return processes.run([str(PROGRAMS / "rabbitmqctl"), "-q", *arguments], timeout=timeout,
                             env=self._environment()).stdout

    def evaluate(self, expression):
        """Evaluates Erlang that must return ok. This takes milliseconds, whereas rabbitmqctl boots an Erlang VM."""
        cookie = (self.directory / "home" / ".erlang.cookie").read_text(encoding="ascii").strip()
        done = subprocess.run([Path(shutil.which("erl")).resolve().with_name("erl_call"), "-address", f"127.0.0.1:{self.dist_port}",
                               "-c", cookie, "-r", "-e"], input=f"{expression}.\n", capture_output=True, text=True, timeout=300)
        assert done.stdout.strip() == "{ok, ok}", f"{expression}: {done.stdout} {done.stderr}"

    def change_user(self, function, *arguments):
        """Calls a function of the broker's user database, such as delete_user or change_password."""
        binaries = ", ".join(f"list_to_binary({list(argument.encode())})" for argument in (*arguments, "test"))
        self.evaluate(f"rabbit_auth_backend_internal:{function}({binaries})")

    @contextmanager
    def blocking(self):
        """The memory alarm: the broker sends connection.blocked to whoever publishes."""
        self._alarm = True
        self.evaluate("vm_memory_monitor:set_vm_memory_high_watermark(0.000001)")
        try:
            yield
        finally:
            self.unblock()

    @contextmanager
    def hanging(self, queue):
        """The queue's own process stands still: the broker answers as ever, but confirms no message that goes there."""
        def tell(what):
            self.evaluate(f'{{ok, Q}} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, <<"{queue}">>)),'
                          f" sys:{what}(amqqueue:get_pid(Q))")
        tell("suspend")
        try:
            yield
        finally:
            tell("resume")

    @contextmanager
    def refusing_passive_declarations(self):
        """Yields the URL of a user who may only publish and consume, and treats it as RabbitMQ 4.2.6 and 4.3.0 do."""
        self.evaluate(f"Forms = [element(2, erl_parse:parse_form(element(2, erl_scan:string(F)))) || F <- {json.dumps(NO_PASSIVE)}],"
                      ' {ok, M, Code} = compile:forms(Forms, [export_all]), code:load_binary(M, "", Code),'
                      ' rabbit_registry:register(channel_interceptor, <<"no_passive">>, M)')
        self.change_user("add_user", "reader", "secret")
        self.change_user("set_permissions", "reader", "/", "^outbox_relay", "^outbox$", ".*")
        try:
            yield self.url("reader", "secret")
        finally:
            self.change_user("delete_user", "reader")
            self.evaluate('rabbit_registry:unregister(channel_interceptor, <<"no_passive">>)')

    @contextmanager
    def presenting(self, certificate):
        """Shows another certificate to whoever connects by TLS from now on; all connections end."""
        self._present(certificate)
        try:
            yield
        finally:
            self._present(self.certificate)

    def _present(self, certificate):
        shutil.copyfile(certificate.cert_file, self.directory / "shown.pem")
        shutil.copyfile(certificate.key_file, self.directory / "shown.key")
        if self.running():
            self.ctl("eval", "ssl:clear_pem_cache().")
            self.ctl("close_all_connections", "another certificate")

    def unblock(self):
        self.evaluate("vm_memory_monitor:set_vm_memory_high_watermark(0.6)")
        self._alarm = False

    def add_user(self, user, password, vhost="/"):
        self.change_user("add_user", user, password)
        self.change_user("set_permissions", user, vhost, ".*", ".*", ".*")

    def url(self, user="guest", password="guest", vhost=None):
        return f"amqp://{user}:{password}@127.0.0.1:{self.port}/{vhost or self.vhost}"

    # An independent client

    def connect(self, attempts=5):
        parameters = pika.URLParameters(self.url())
        parameters.heartbeat = 0
        parameters.connection_attempts = attempts
        parameters.retry_delay = 0.5
        parameters.socket_timeout = 5
        parameters.blocked_connection_timeout = 60
        return pika.BlockingConnection(parameters)

    def declare(self, queue, exchange="outbox", exchange_type="topic", binding="#", **arguments):
        """A durable queue bound to a durable exchange; both are made if they are missing."""
        with self.connect() as connection:
            channel = connection.channel()
            channel.queue_declare(queue, durable=True, arguments=arguments)
            if exchange:
                channel.exchange_declare(exchange, exchange_type, durable=True)
                channel.queue_bind(queue, exchange, binding)
        return queue

    def delete(self, queues=(), exchanges=()):
        with self.connect() as connection:
            channel = connection.channel()
            for queue in queues:
                channel.queue_delete(queue)
            for exchange in exchanges:
                channel.exchange_delete(exchange)

    def depth(self, queue):
        """Messages ready in the queue."""
        with self.connect() as connection:
            return connection.channel().queue_declare(queue, passive=True).method.message_count


def _listens(port):
    try:
        socket.create_connection(("127.0.0.1", port), timeout=1).close()
    except OSError:
        return False
    return True
