"""The images of container/Dockerfile, built on a stand-in for the official image: `bash test/run image`."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from harness import build, processes, sql_edition
from harness.waiting import wait_until

pytestmark = pytest.mark.timeout(0)     # the first test on each release also builds the images

CONTAINER = build.SOURCE / "container"
SERVICES = yaml.safe_load((CONTAINER / "compose.yaml").read_text(encoding="utf-8"))["services"]
LIBRARIES = {"outbox_relay.so", *(f"outbox_relay_{path.name.removesuffix('_module.cpp')}.so"
                                  for path in build.SOURCE.glob("src/**/*_module.cpp"))}
BINARIES = {*LIBRARIES, "outbox_relay_sender"}
SECRET = "s3cr3t"
PASSWORD = f"{SECRET}'&$x"      # with characters that a configuration file or a shell could misread


@pytest.fixture
def url(broker):
    broker.add_user("relay", PASSWORD)
    yield broker.url("relay", PASSWORD)
    broker.change_user("delete_user", "relay")
    broker.delete(queues=["events", "events.dlq"], exchanges=["events.dlx"])


def add_init_scripts(container):
    for source, target, *_ in (volume.split(":") for volume in SERVICES["postgres"]["volumes"]):
        if target.startswith("/docker-entrypoint-initdb.d/"):
            shutil.copy(CONTAINER / source, container.init)


def next_event(broker):
    """What the compose file's consumer prints."""
    example = SERVICES["postgres"]["environment"]["OUTBOX_RELAY_AMQP_URL"]
    program, *arguments = (broker.url() if word == example else word for word in SERVICES["consumer"]["command"])
    event = json.loads(subprocess.check_output([program, "--count=1", *arguments], timeout=60))
    return event["event_type"], event["payload"]["data"]["name"]


def assert_secret_is_hidden(container):
    container.execute("SELECT pg_reload_conf()")
    wait_until(lambda: "reloading configuration" in container.log.read_text())
    server = container.postmaster()
    for pid in (server, *processes.children(server)):
        assert SECRET not in processes.title(pid)
    assert SECRET.encode() not in Path(f"/proc/{server}/environ").read_bytes()
    assert container.config_file.parent.stat().st_mode & 0o777 == 0o700
    container.stop()
    assert SECRET not in container.log.read_text()
    assert [path for path in container.data.rglob("*") if path.is_file() and SECRET.encode() in path.read_bytes()] == []


def assert_libraries_load(container, release, directory):
    commands = (f"{release.list_libraries} {directory}/{name}" for name in BINARIES - release.not_listable)
    assert container.run("sh", "-c", " && ".join(commands)) == 0
    assert "not found" not in container.log.read_text()


def megabytes(directory):
    return f"{sum(path.lstat().st_size for path in directory.rglob('*')) / 1e6:.1f} MB"


@pytest.mark.parametrize("source", ["variable", "file"])
def test_the_compose_example_delivers_its_event(container, broker, url, source):
    add_init_scripts(container)
    if source == "file":
        (container.secrets / "url").write_bytes(f"\ufeff{url}\r\n\r\n".encode())      # as Notepad saves it
        (container.secrets / "url").chmod(0o400)        # only root can read it
        container.start(OUTBOX_RELAY_AMQP_URL_FILE="/run/secrets/url")
    else:
        container.start(OUTBOX_RELAY_AMQP_URL=url)
    assert next_event(broker) == ("issues.created", "Login fails on Safari")
    assert_secret_is_hidden(container)


def test_an_existing_volume_keeps_its_libraries_and_settings(container, broker, url):
    container.start()
    container.stop()
    with (container.data / "postgresql.conf").open("a") as file:
        file.write("shared_preload_libraries = 'pg_stat_statements'\nwork_mem = 7MB\n")
    container.start(user="postgres", OUTBOX_RELAY_AMQP_URL=url)
    assert container.execute("SHOW shared_preload_libraries") == "pg_stat_statements,outbox_relay"
    assert container.execute("SHOW work_mem") == "7MB"
    subprocess.run(["psql", f"postgresql://postgres:example@127.0.0.1:{container.port}", "-qf", CONTAINER / "first-event.sql"],
                   check=True)
    assert next_event(broker) == ("issues.created", "Login fails on Safari")
    assert_secret_is_hidden(container)


@pytest.mark.parametrize("command, libraries", [
    (["postgres", "-c", "shared_preload_libraries=auto_explain"], "auto_explain,outbox_relay"),
    (["--shared-preload-libraries=outbox_relay, auto_explain"], "outbox_relay, auto_explain"),
    (["-c", "config_file=/run/secrets/own.conf"], "pg_stat_statements,outbox_relay"),
    (["-c", "config_file=/var/lib/postgresql/data/postgresql.conf"], "outbox_relay"),
    (["sh", "-c", "exec docker-entrypoint.sh postgres"], "outbox_relay")],
    ids=["option", "listed", "config_file", "future_config_file", "shell"])
def test_a_command_keeps_its_libraries(container, broker, url, command, libraries):
    add_init_scripts(container)
    (container.secrets / "own.conf").write_text("shared_preload_libraries = 'pg_stat_statements'\n")
    container.start(*command, OUTBOX_RELAY_AMQP_URL=url)
    assert container.execute("SHOW shared_preload_libraries") == libraries
    assert next_event(broker) == ("issues.created", "Login fails on Safari")


def test_init_scripts_can_preload_libraries_and_no_broker_is_needed(container):
    (container.init / "a.sh").write_text("""[ -z "$NOT_SET" ]
        echo "shared_preload_libraries = pg_stat_statements" >> "$PGDATA/postgresql.conf"
        pg_ctl restart""")
    (container.init / "b.sql").write_text("""
        CREATE EXTENSION outbox_relay; CREATE EXTENSION pg_stat_statements; SELECT pg_stat_statements_reset();
        ALTER SYSTEM SET shared_preload_libraries = auto_explain""")
    container.start()
    assert container.execute("SHOW shared_preload_libraries") == "auto_explain,outbox_relay"


def test_a_second_server_starts_from_the_manual_s_file_and_follows_its_changes(container, release, make_server, receiver):
    def start(text, run=container.start):
        file.write_text(text)
        file.chmod(0o400)       # only root can read it
        return run("-c", "outbox_relay.webhook_allowed_networks=127.0.0.1", OUTBOX_RELAY_CONFIG="/run/secrets/outbox.yaml",
                   **sql_edition.FILE_VARIABLES)

    if not release.has_python:
        pytest.skip("the stand-in cannot install Python")
    source = sql_edition.install(sql_edition.stock_server(make_server))
    sql_edition.add_puller(source)
    source.execute("SELECT outbox.emit('first', '{}')")
    file, text = container.secrets / "outbox.yaml", sql_edition.file_of_manual(source.port, receiver.url)
    start(text)
    assert receiver.wait(1)[0].json["event_type"] == "first"
    container.execute(f"SELECT outbox.create_webhook('customer', '{receiver.url}/customer')")
    container.stop()
    assert container.process.returncode == 0

    assert start(text.replace("secret:", "secert:"), container.run) == 1 and "secert" in container.log.read_text()
    source.execute("SELECT outbox.emit('second', '{}')")
    start(text.replace("crm:", "erp:").replace("/hooks", "/erp"))
    wait_until(lambda: container.execute("SELECT array_agg(name ORDER BY name) FROM outbox.webhooks") == ["customer", "erp"])
    assert sorted(request.path for request in receiver.wait(3)[1:]) == ["/customer", "/erp"]
    assert "hunter2" not in container.log.read_text()


def test_an_invalid_url_is_reported_without_its_password(container):
    container.start(OUTBOX_RELAY_AMQP_URL=f"amqp://relay:{SECRET}\\'@127.0.0.1:port\\")
    assert 'invalid value for parameter "outbox_relay.amqp_url"' in container.log.read_text()
    assert_secret_is_hidden(container)


@pytest.mark.parametrize("environment, message", [
    ({"OUTBOX_RELAY_AMQP_URL": SECRET, "OUTBOX_RELAY_AMQP_URL_FILE": "/run/secrets/lines"}, "set only one"),
    ({"OUTBOX_RELAY_AMQP_URL_FILE": SECRET}, "does not name a readable file"),
    ({"OUTBOX_RELAY_AMQP_URL_FILE": "/run/secrets/empty"}, "is empty"), ({"OUTBOX_RELAY_CONFIG": "/run/secrets"}, "readable file"),
    ({"OUTBOX_RELAY_AMQP_URL_FILE": "/run/secrets/lines"}, "single line")], ids=["both", "missing", "empty", "folder", "lines"])
def test_a_wrong_variable_stops_the_container(container, environment, message):
    (container.secrets / "empty").touch()
    (container.secrets / "lines").write_text(f"relay\n{SECRET}\n")
    assert container.run(**environment) == 1
    assert message in container.log.read_text()
    assert SECRET not in container.log.read_text()


def test_the_image_has_every_module_and_no_build_tools(container, release, note):
    assert container.run("--version") == 0
    assert_libraries_load(container, release, f"/{release.libdir}")
    if not release.has_build_tools:
        assert not [path for path in ("usr/bin/g++", "usr/bin/make", "usr/include/postgresql") if (container.root / path).exists()]
    libraries = sorted(container.root.glob(f"{release.libdir}/outbox_relay*"))
    assert {path.name for path in libraries} == BINARIES
    assert not [path for path in libraries if b".symtab" in path.read_bytes()]
    note(f"{megabytes(container.root)}; " + ", ".join(f"{path.name} {path.stat().st_size // 1000} kB" for path in libraries))


def test_the_image_volume_works_outside_libdir(operand, release, broker, url, receiver, note):
    mount = "/extensions/outbox-relay"
    assert_libraries_load(operand, release, f"{mount}/lib")
    add_init_scripts(operand)
    settings = {"extension_control_path": f"$system:{mount}/share", "dynamic_library_path": f"$libdir:{mount}/lib",
                "shared_preload_libraries": "outbox_relay", "outbox_relay.amqp_url": url,
                "outbox_relay.webhook_allowed_networks": "127.0.0.1/32"}
    operand.start("postgres", *(f"--{name}={value}" for name, value in settings.items()))
    assert next_event(broker) == ("issues.created", "Login fails on Safari")

    operand.execute(f"SELECT outbox.create_webhook('acme', '{receiver.url}')")      # loads a module, and libcurl
    operand.execute("UPDATE issues SET name = 'Login fails'")
    assert receiver.wait(1)[0].json["event_type"] == "issues.updated"
    volume = operand.volumes[f"{mount}:ro"]
    note(f"{megabytes(volume)}; system/ has " + ", ".join(sorted(path.name for path in (volume / "system").iterdir())))
