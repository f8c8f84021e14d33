"""Fixtures of e2e and faults. Run through test/run, or by pytest itself: then the extension is built first."""

import gc
import json
import os
import shutil
import signal
import tempfile
import threading
import warnings
from collections import Counter
from contextlib import closing
from pathlib import Path

import pika
import pytest

from harness import build, processes, roles
from harness.broker import Broker
from harness.kafka_cluster import KafkaCluster
from harness.postgres import Postgres
from harness.receiver import Receiver
from harness.sqs import Moto, Sqs
from harness.stage import Stage

collect_ignore_glob = ["*/conftest.py"]     # python_files would take them for tests, and their names collide

SLOW_FILES = {"archive", "consumer_loop", "credentials", "delivery", "django_suite", "failover", "lane_trouble", "parking",
              "real_broker", "retention", "tls"}


def pytest_addoption(parser):
    parser.addoption("--depth", default="core,extended,long", metavar="LIST", help="run the tests of these depths")
    parser.addoption("--sample", type=int, default=1, metavar="N", help="run every Nth test; SEED chooses the first")


def pytest_configure():
    # Debian's six warns at each import that fails. The filters of pytest.ini do not apply yet when pytest-xdist tries one.
    warnings.filterwarnings("ignore", "_SixMetaPathImporter", ImportWarning)

    # A terminated run ends what it started, as an interrupted one does.
    def interrupt(*_):
        raise KeyboardInterrupt

    # Now and then, pytest-xdist runs a worker in another thread, which cannot set a handler.
    if threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGTERM, interrupt)


def depth_of(item):
    """A test is extended unless it has one of the other two markers. The marker core may name some of its variants."""
    if item.get_closest_marker("long"):
        return "long"
    core = item.get_closest_marker("core")
    return "core" if core and (not core.args or item.callspec.id in core.args) else "extended"


def check_core_variants(items):
    """After a change of its parameters, a test would otherwise leave the default run unnoticed."""
    names = {item.nodeid for item in items}
    for item in items:
        for variant in getattr(item.get_closest_marker("core"), "args", ()):
            if (name := f"{item.nodeid.partition('[')[0]}[{variant}]") not in names:
                raise pytest.UsageError(f"the marker core names a variant that does not exist: {name}")


@pytest.hookimpl(hookwrapper=True)
def pytest_collection_modifyitems(config, items):
    if config.getoption("depth") == "core":
        check_core_variants(items)
    yield       # -m and -k select first
    items[:] = [item for item in items if depth_of(item) in config.getoption("depth").split(",")]
    # Unlike a random choice, this spreads evenly over the files, and N consecutive seeds run every test.
    step = max(1, min(config.getoption("sample"), len(items)))
    items[:] = items[int(os.environ.get("SEED") or 0) % step::step]
    for item in items:
        # A test that hangs fails, with its name and its stack.
        if not item.get_closest_marker("long") and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(20 * 60))
    # The slow files start first, so that the workers finish together: the known ones, then those with the most tests.
    tests_in = Counter(item.path for item in items)
    items.sort(key=lambda item: (item.path.parent.name != "faults" and item.path.stem not in SLOW_FILES, -tests_in[item.path], item.path))


def pytest_collection_finish():
    gc.freeze()     # otherwise each full collection of garbage would scan all modules and tests


def pytest_runtest_setup(item):
    since = item.get_closest_marker("since")
    if since and int(build.major_version(os.environ.get("OUTBOX_PG_CONFIG"))) < since.args[0]:
        pytest.skip(f"needs PostgreSQL {since.args[0]}")


@pytest.fixture(scope="session")
def workdir():
    path = Path(tempfile.mkdtemp(prefix="outbox_relay.", dir=os.environ.get("OUTBOX_WORK")))
    path.chmod(0o755)
    processes.own(path)
    yield path
    shutil.rmtree(path, ignore_errors=True)


@pytest.fixture(scope="session")
def pg_config():
    """pg_config of a server with the extension installed: OUTBOX_PG_CONFIG, or built now."""
    return os.environ.get("OUTBOX_PG_CONFIG") or build.build()


@pytest.fixture(scope="session")
def template(workdir, pg_config):
    """A data directory that the servers of the tests are copies of."""
    return Postgres(workdir / "template", pg_config).create()


@pytest.fixture(scope="session")
def installed_template(workdir, pg_config, template):
    """The same with the extension. Creating it costs more than most tests do. No worker has run in it."""
    server = Postgres(workdir / "installed_template", pg_config, {"outbox_relay.databases": "none"}).create(template)
    try:
        server.start().install().stop()
    finally:
        server.destroy()
    server.preinstalled = True
    return server


@pytest.fixture(scope="session")
def session_broker(workdir):
    broker = Broker(workdir / "broker").create()
    try:
        yield broker.start()
    finally:
        broker.remove()


@pytest.fixture
def broker(session_broker):
    yield session_broker
    session_broker.recover()


@pytest.fixture
def make_server(request, workdir, pg_config, template):
    """make_server(**settings): a server that is not started yet; removed after the test, which fails if it logged a fault.

    With installed=True, the server's install() may have nothing left to do. That holds for only one server of a test,
    because the copies of a template have the same log ID.
    """
    made = []

    def make(installed=False, **settings):
        directory = Path(tempfile.mkdtemp(prefix="pg.", dir=workdir))
        directory.chmod(0o755)
        server = Postgres(directory, pg_config, {name.replace("__", "."): value for name, value in settings.items()})
        is_first = installed and not any(other.preinstalled for other in made)
        made.append(server.create(request.getfixturevalue("installed_template") if is_first else template))
        return server

    yield make
    # Read the logs first: a subscriber can log an internal error when its publisher is removed.
    faults = [fault for server in made for fault in server.faults()]
    for server in made:
        if getattr(request.node, "failed", False) and server.log.exists():
            print(f"--- the end of the log of {server.directory.name}\n{server.log_text()[-5000:]}")
        server.remove()
    assert faults == []


@pytest.fixture
def start_installed(make_server):
    """start_installed(**settings): a running server with the extension."""
    return lambda **settings: make_server(installed=True, **settings).start().install()


@pytest.fixture
def stage(request, broker, make_server):
    """A Stage, open. @pytest.mark.server(outbox_relay__batch_size=10) gives settings; bound=False: no queue is there,
    connected=False: the relay has not been told of its broker."""
    settings = {}
    for marker in request.node.iter_markers("server"):
        settings = {**marker.kwargs, **settings}
    bound, connected = settings.pop("bound", True), settings.pop("connected", True)
    if connected:
        settings.setdefault("outbox_relay__amqp_url", broker.url())
    # A lane that stops gives up on late confirms, and their messages come twice. A busy machine can stall a broker for seconds.
    if not request.node.get_closest_marker("deadline"):
        settings.setdefault("outbox_relay__stop_timeout", "20s")
    opened = Stage(make_server(installed=True, **settings), broker)
    try:
        yield opened.open(bind=bound)
    finally:
        if getattr(request.node, "failed", False):
            print(f"--- the end of the broker's log\n{broker.log_text()[-5000:]}")
        opened.close()


@pytest.fixture
def publish(stage):
    """publish(body, queue, **properties): sends bytes or JSON to a queue, as another producer would."""
    def send(body, queue=stage.queue, **properties):
        channel.basic_publish("", queue, body if isinstance(body, bytes) else json.dumps(body), pika.BasicProperties(**properties))

    with stage.broker.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        yield send


@pytest.fixture(scope="session")
def real_kafka(workdir):
    with closing(KafkaCluster(workdir / "kafka")) as cluster:
        yield cluster.start()


@pytest.fixture(scope="session")
def moto(workdir):
    with closing(Moto(workdir)) as server:
        yield server


@pytest.fixture
def sqs(moto):
    """A FIFO queue."""
    with closing(Sqs(moto)) as destination:
        yield destination


@pytest.fixture
def receiver():
    server = Receiver()
    yield server
    server.close()


@pytest.fixture
def brokerless(start_installed):
    """A running server without the relay `default`, whose webhooks may reach loopback."""
    server = start_installed(outbox_relay__webhook_allowed_networks="127.0.0.1/32")
    server.execute("SELECT outbox.drop_relay('default')")
    return server


@pytest.fixture
def with_roles(brokerless):
    """The same, with the roles and the relay of harness/roles.py."""
    return roles.install(brokerless)


@pytest.fixture
def note(request):
    """note(text): a line with a figure or a report, shown at the end of the run."""
    return lambda text: request.node.user_properties.append(("note", str(text)))


def pytest_terminal_summary(terminalreporter, config):
    # From the reports, which also come from the processes of a run in parallel.
    reports = [report for listed in terminalreporter.stats.values() for report in listed
               if getattr(report, "when", None) == "call"]
    notes = [(report.nodeid.rpartition("::")[2], text) for report in reports
             for kind, text in report.user_properties if kind == "note"]
    if notes and config.getoption("depth") != "core":
        terminalreporter.section("figures")
        for name, text in notes:
            terminalreporter.line(f"{name.removeprefix('test_').replace('_', ' ')}\n    {text}")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    outcome = yield
    if outcome.get_result().failed:
        item.failed = True
