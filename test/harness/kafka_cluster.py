"""Apache Kafka in KRaft mode on loopback, from Maven Central, and a current librdkafka from its makers' Python package."""

import signal
import subprocess
import sys
import uuid
from base64 import urlsafe_b64encode
from contextlib import closing

import kafka

from harness import build, processes
from harness.certificates import Authority
from harness.waiting import wait_until

VERSION = "4.4.0"
USER, PASSWORD = "conformance", "pass w,rd=1"
SCRAM_USER, SCRAM_PASSWORD = "scram", "scram-secret"
MAX_REQUEST = 2_000_000     # the broker hangs up above it
API_VERSION = (2, 4, 0)     # python3-kafka's probe for it uses requests that Kafka 4 has removed
QUICK_START = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]

# OPEN is for the tests' own clients. WRONG advertises a port on which nothing listens.
PROTOCOLS = {"OPEN": "PLAINTEXT", "CONTROLLER": "PLAINTEXT", "LOGIN": "SASL_PLAINTEXT", "TLS": "SASL_SSL", "WRONG": "PLAINTEXT"}
JAAS = {"plain": f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{USER}="{PASSWORD}";',
        "scram-sha-256": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
        "scram-sha-512": "org.apache.kafka.common.security.scram.ScramLoginModule required;"}


def installed(name, command):
    """Runs command(directory) once to fill a directory beside the builds."""
    return build.installed_once(name, lambda directory: subprocess.run(command(directory), check=True))


def maven_libraries(name, project, **versions):
    """A directory with the dependencies of a Maven project, whose path is absolute or relative to test/kafka."""
    return installed(name, lambda directory: [
        "mvn", "-q", "-B", "-f", build.SOURCE / "test/kafka" / project,
        *(f"-D{product}.version={version}" for product, version in versions.items()),
        f"-DoutputDirectory={directory}", "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"])


def kafka_libraries(version=VERSION):
    return maven_libraries(f"kafka-{version}", "pom.xml", kafka=version)


def java(libraries, flags, *arguments):
    return ["java", *flags, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{libraries}/*", *map(str, arguments)]


def write_properties(path, settings):
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()), encoding="utf-8")
    return path


def current_librdkafka(version="2.16.2"):
    """A directory for LD_LIBRARY_PATH."""
    directory = installed(f"librdkafka-{version}", lambda target: [
        sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--only-binary=:all:", f"--target={target}",
        f"confluent-kafka=={version}"]) / "confluent_kafka.libs"
    if not (directory / "librdkafka.so.1").exists():
        (directory / "librdkafka.so.1").symlink_to(next(directory.glob("librdkafka-*")))
    return directory


def use_librdkafka(pg, library):
    """library: "system" or "current"."""
    if library == "current":
        pg.environment = {"LD_LIBRARY_PATH": str(current_librdkafka())}
        pg.restart()


class Node:
    def __init__(self, directory, number):
        self.directory, self.number = directory, number
        self.ports = {name: processes.free_port() for name in (*PROTOCOLS, "unused")}
        self.settings = {}
        self.process = None

    def java(self, flags, *arguments):
        return java(kafka_libraries(), ["-Xmx768m", *flags], *arguments)

    def configuration(self):
        return write_properties(self.directory / "server.properties", self.settings)

    def launch(self, flags):
        self.process = processes.start(self.java(flags, "kafka.Kafka", self.configuration()), self.directory / "log",
                                       processes.environment())

    def kill(self):
        if self.process:
            processes.end(self.process, signal.SIGKILL)


class KafkaCluster:
    """Each node is both broker and controller. Topics are created automatically, with four partitions."""

    def __init__(self, directory, size=1, flags=QUICK_START):
        directory.mkdir()
        processes.own(directory)
        self.flags = flags
        self.authority = Authority(directory / "ca")
        self.nodes = [Node(directory / str(number), number) for number in range(size)]
        certificate = self.authority.issue("broker", "IP:127.0.0.1")
        (directory / "keystore.pem").write_text(certificate.key_file.read_text() + certificate.cert_file.read_text())
        cluster_id = urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        for node in self.nodes:
            node.directory.mkdir()
            processes.own(node.directory)
            node.settings = self._settings(node) | {"ssl.keystore.location": directory / "keystore.pem"}
            users = [f"--add-scram=SCRAM-SHA-{bits}=[name={SCRAM_USER},password={SCRAM_PASSWORD}]" for bits in (256, 512)]
            processes.run(node.java(QUICK_START, "kafka.tools.StorageTool", "format", f"--cluster-id={cluster_id}",
                                    "-c", node.configuration(), *users))

    def _settings(self, node):
        advertised = {name: node.ports["unused" if name == "WRONG" else name] for name in PROTOCOLS}
        replicas = len(self.nodes)
        return {
            "node.id": node.number, "process.roles": "broker,controller", "log.dirs": node.directory / "data",
            "controller.quorum.voters": ",".join(f"{each.number}@127.0.0.1:{each.ports['CONTROLLER']}" for each in self.nodes),
            "listeners": ",".join(f"{name}://127.0.0.1:{node.ports[name]}" for name in PROTOCOLS),
            "advertised.listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in advertised.items()),
            "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in PROTOCOLS.items()),
            "controller.listener.names": "CONTROLLER", "inter.broker.listener.name": "OPEN",
            "sasl.enabled.mechanisms": ",".join(JAAS).upper(),
            **{f"listener.name.{name}.{mechanism}.sasl.jaas.config": text
               for name in ("login", "tls") for mechanism, text in JAAS.items()},
            "ssl.keystore.type": "PEM", "ssl.truststore.type": "PEM", "ssl.truststore.location": self.authority.ca_file,
            "listener.name.tls.ssl.client.auth": "required",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "allow.everyone.if.no.acl.found": "true", "super.users": "User:ANONYMOUS",
            "num.partitions": 4, "default.replication.factor": replicas, "min.insync.replicas": min(replicas, 2),
            "offsets.topic.replication.factor": replicas, "socket.request.max.bytes": MAX_REQUEST,
            "broker.session.timeout.ms": 4000, "broker.heartbeat.interval.ms": 500,
            "log.index.size.max.bytes": 65536, "log.cleaner.dedupe.buffer.size": 2_000_000, "num.network.threads": 1,
        }

    def start(self):
        """Starts the nodes that are not running."""
        for node in self.nodes:
            if node.process is None or node.process.poll() is not None:
                node.launch(self.flags)
        wait_until(self._complete, 180, "all Kafka brokers have registered", interval=0.2)
        return self

    def _complete(self):
        for node in self.nodes:
            assert node.process.poll() is None, (node.directory / "log").read_text(errors="replace")[-3000:]
        try:
            with self.admin() as admin:
                return len(admin.describe_cluster()["brokers"]) == len(self.nodes)
        except (kafka.errors.KafkaError, OSError):
            return False

    def address(self, listener="OPEN"):
        return ",".join(f"127.0.0.1:{node.ports[listener]}" for node in self.nodes)

    def admin(self):
        return closing(kafka.KafkaAdminClient(bootstrap_servers=self.address(), api_version=API_VERSION, request_timeout_ms=10_000))

    def partitions(self, topic):
        with self.admin() as admin:
            return admin.describe_topics([topic])[0]["partitions"]

    def wait_in_sync(self, topic):
        """Returns the partitions by number."""
        def in_sync():
            partitions = {each["partition"]: each for each in self.partitions(topic)}
            return all(len(each["isr"]) == len(self.nodes) for each in partitions.values()) and partitions

        return wait_until(in_sync, 120, "all replicas are in sync", interval=0.3)

    def close(self):
        for node in self.nodes:
            node.kill()
