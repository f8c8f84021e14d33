"""How a pull logs in at its source: with a URL in the configuration, or with the password that a command prints."""

import json
from urllib.parse import quote

import psycopg
import pytest

from harness import sql_edition
from harness.sources import wait_pull
from harness.sql_edition import apply_config, pull_entry

PASSWORD = "hunter2 p@ss/w:rd?#%&é"


@pytest.fixture
def source(make_server):
    server = make_server(shared_preload_libraries="")
    server.require_password("relay")
    sql_edition.add_puller(sql_edition.install(server.start()))
    set_password(server, PASSWORD)
    return server


@pytest.fixture
def pg(brokerless):
    brokerless.execute("""SELECT outbox.create_relay('r', '{"consumer": "postgres"}')""")
    return brokerless


def set_password(source, password):
    source.execute(f"ALTER ROLE relay PASSWORD '{password}'")


def url(source, password=PASSWORD, query="", scheme="postgres"):
    return f"{scheme}://relay{':' + quote(password, safe='') if password else ''}@127.0.0.1:{source.port}/postgres{query}"


def apply(pg, dry_run=False, **entry):
    return pg.execute("SELECT action, changed FROM outbox.apply_config(%s, %s)", (json.dumps({"pulls": {"app": entry}}), dry_run))


def exported(pg, secrets):
    return pg.value("SELECT outbox.export_config(%s) #> '{pulls, app}'", (secrets,))


def assert_pulls(pg, source):
    event_id = source.value("SELECT outbox.emit('t', '{}')")
    wait_pull(pg, f"EXISTS (SELECT FROM outbox.event WHERE event_id = '{event_id}')")


def everything_shown(pg):
    return pg.log_text() + pg.psql("-c", "SELECT outbox.pull_stats(), outbox.health(), outbox.metrics(), outbox.export_config()",
                                   "-c", "TABLE outbox.destinations", "-c", "TABLE pg_foreign_server")


def refusal(pg, error, match, **entry):
    with pytest.raises(error, match=match) as raised:
        apply(pg, **entry)
    assert "hunter2" not in str(raised.value)


def test_a_url_stands_for_its_parameters_and_its_password_is_a_secret(pg, source):
    address = url(source, query="?sslmode=disable&options=-c%20work_mem%3D5MB&sslpassword=hunter2")
    assert apply(pg, connection=address) == [("created", None)]
    assert_pulls(pg, source)
    connection = pull_entry(source.port)["connection"] | {"sslmode": "disable", "options": "-c work_mem=5MB"}
    public = {"connection": connection, "keep_for": 172800}
    assert exported(pg, False) == public
    assert exported(pg, True) == public | {"password": PASSWORD, "sslpassword": "hunter2"}
    for same in {"connection": address}, exported(pg, False), exported(pg, True):
        assert apply(pg, **same) == []
    assert "hunter2" not in everything_shown(pg)


def test_a_url_changes_the_stored_password_or_keeps_it_for_the_same_host(pg, source):
    apply(pg, connection=url(source, scheme="postgresql"))
    assert apply(pg, connection=url(source, None)) == []
    refusal(pg, psycopg.errors.InvalidParameterValue, 'stored "password"', connection="postgres://relay@127.0.0.1:1/postgres")
    set_password(source, "hunter2-next")
    assert apply(pg, dry_run=True, connection=url(source, "hunter2-next")) == [("altered", ["password"])]
    assert apply(pg, connection=url(source, None, "?password=hunter2-next")) == [("altered", ["password"])]
    assert apply(pg, connection=url(source, "outdated"), password="hunter2-next") == []
    refusal(pg, psycopg.errors.FdwError, "password authentication failed", connection=url(source, "hunter2-wrong"))
    assert_pulls(pg, source)
    assert "hunter2" not in everything_shown(pg)


def test_an_invalid_url_is_refused_and_not_quoted(pg):
    logins = "relay:hunter2%zz", "relay:hunter2%00", "relay:hunter2%ff", "relay:a@hunter2", "relay:hunter2/a", "relay:a@b/hunter2"
    for invalid in (*(f"postgres://{login}@127.0.0.1:1/app" for login in logins), "postgres://relay:hunter2@[::1/app",
                    "postgres://127.0.0.1:1/app?hunter2", "postgres://relay:hunter2@127.0.0.1:1/app?pgbouncer=true",
                    "mysql://relay:hunter2@127.0.0.1:1/app", "host=127.0.0.1 port=1 password=hunter2", ""):
        refusal(pg, psycopg.errors.InvalidParameterValue, 'pulls."app": "connection" is not a valid', connection=invalid)
    assert "hunter2" not in everything_shown(pg)
