"""How a pull logs in at its source: with a URL in the configuration, or with the password that a command prints."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

import psycopg
import pytest

from harness import roles, sql_edition
from harness.sources import wait_pull
from harness.sql_edition import pull_entry
from harness.waiting import wait_until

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
    brokerless.set(outbox_relay__connect_timeout="60s")
    brokerless.restart()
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


@pytest.fixture
def token(pg):
    """A file with the password, as a program prints it."""
    file = pg.directory / "token"
    file.write_text(PASSWORD + "\n", encoding="utf-8")
    return file


def disconnect(source):
    source.execute("SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity WHERE usename = 'relay'")


def test_each_connection_gets_its_password_from_the_command(pg, source, token):
    apply(pg, connection=url(source, None), credentials_command=f"cat {token}")
    assert_pulls(pg, source)
    longer = "hunter2" + "x" * 900      # as an IAM token is
    set_password(source, longer)
    token.write_bytes(longer.encode() + b"\r\n")
    disconnect(source)
    assert_pulls(pg, source)

    token.unlink()
    disconnect(source)
    wait_pull(pg, "last_error = 'credentials_command: the command failed with exit code 1'"
                  " AND (SELECT reasons::text FROM outbox.health()) ~ 'pull stalled.*credentials_command'")
    assert "HINT:  See the server log for its standard error" in pg.log_text()
    token.write_text(longer)
    assert_pulls(pg, source)
    assert "hunter2" not in everything_shown(pg)


def test_the_command_is_a_secret_of_the_configuration_and_stays_with_its_host(pg, source, token):
    address, command = url(source, None), f"KEY=hunter2 cat {token}"
    apply(pg, connection=url(source))
    assert apply(pg, connection=address, credentials_command=command) == [("altered", ["credentials_command", "password"])]
    assert exported(pg, True) == exported(pg, False) | {"credentials_command": command}
    for same in {"connection": address, "credentials_command": command}, exported(pg, False), exported(pg, True):
        assert apply(pg, **same) == []
    assert apply(pg, connection=address, max_poll_delay=100) == [("altered", ["max_poll_delay"])]
    refusal(pg, psycopg.errors.InvalidParameterValue, 'stored "credentials_command"', connection="postgres://127.0.0.1:1")
    with pytest.raises(psycopg.errors.InvalidParameterValue):
        pg.execute(f"""SELECT outbox.adopt('app', '{{"credentials_command": "{command}", "typo": 1}}')""")
    assert "hunter2" not in everything_shown(pg)

    assert apply(pg, connection=url(source), max_poll_delay=100) == [("altered", ["credentials_command", "password"])]
    for value in command, None:
        changes = apply(pg, connection=url(source), credentials_command=value, max_poll_delay=100)
        assert changes == [("altered", ["credentials_command"])]


def test_a_faulty_command_is_refused_and_its_output_is_not_shown(pg, source):
    for command, message in (("echo hunter2; exit 3", "exit code 3"), ("yes hunter2", "more than 65536 bytes"),
                             ("true", "one line"), ("echo relay; echo hunter2", "one line"),
                             (r"printf 'hunter2\0'", "not UTF-8"), (["echo", "hunter2"], "must be of type string")):
        refusal(pg, psycopg.errors.InvalidParameterValue, message, connection=url(source, None), credentials_command=command)
    refusal(pg, psycopg.errors.FdwError, "authentication failed", connection=url(source), credentials_command="echo hunter2")
    pg.set(outbox_relay__connect_timeout="100ms")
    pg.restart()
    refusal(pg, psycopg.errors.InvalidParameterValue, "not end in time", connection=url(source), credentials_command="sleep 600")
    assert "hunter2" not in everything_shown(pg)


def test_a_command_that_hangs_ends_with_a_cancel_or_a_shutdown(pg, source, token):
    def hanging():
        return [pid for pid in pids.read_text().split() if Path("/proc", pid).exists()]

    pids = pg.directory / "pids"
    command = f"touch {pids}; cat {token} || {{ echo $$ >> {pids}; exec sleep 600; }}"
    apply(pg, connection=url(source, None), credentials_command=command)
    assert_pulls(pg, source)
    token.unlink()
    disconnect(source)
    wait_until(lambda: len(hanging()) == 1)
    with pg.connect() as session, ThreadPoolExecutor(1) as pool:
        for end, error, left in (session.cancel, psycopg.errors.QueryCanceled, 1), (lambda: pg.stop(timeout=30), psycopg.Error, 0):
            call = pool.submit(session.execute, "SELECT outbox.adopt(target, options) FROM outbox.pull")
            wait_until(lambda: len(hanging()) == 2)
            end()
            assert isinstance(call.exception(30), error) and len(hanging()) == left


@pytest.mark.parametrize("owned", ["SERVER", "FOREIGN TABLE"])
def test_only_a_superuser_decides_where_the_password_of_a_command_goes(pg, source, token, owned):
    trace = pg.directory / "ran"
    apply(pg, connection=url(source, None), credentials_command=f"touch {trace}; cat {token}")
    pg.execute(f"CREATE ROLE app; CREATE USER MAPPING FOR app SERVER app; ALTER {owned} app OWNER TO app")
    wait_pull(pg, "last_error ~ 'must belong to a superuser'")
    trace.unlink()
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="must belong to a superuser"):
        pg.execute("SELECT outbox.adopt(target, options) FROM outbox.pull")
    errors = pg.value("SELECT errors FROM outbox.pull_stats()")
    wait_pull(pg, f"errors > {errors}")
    assert not trace.exists()
    pg.execute(f"ALTER {owned} app OWNER TO postgres")
    assert_pulls(pg, source)


def test_no_other_role_can_set_the_command(pg, source):
    trace = pg.directory / "ran"
    options = {"credentials_command": f"touch {trace}"}
    apply(pg, connection=url(source))
    pg.execute("""CREATE ROLE app LOGIN IN ROLE pg_read_all_data, pg_write_all_data; SELECT outbox.grant_access('app', 'migration');
                  CREATE TABLE local (type text, payload json)""")
    # As the restore of a dump would.
    with pytest.raises(psycopg.errors.CheckViolation, match="command_takes_pg_execute_server_program"):
        roles.run(pg, "app", "UPDATE outbox.pull SET options = options || %s", (json.dumps(options),))
    pg.execute("ALTER FOREIGN TABLE app OWNER TO app")
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="only a superuser"):
        roles.run(pg, "app", "SELECT outbox.adopt('app', %s)", (json.dumps(options),))
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="only to a foreign table"):
        pg.execute("SELECT outbox.adopt('local', %s)", (json.dumps(options),))
    assert not trace.exists()


def test_a_restored_dump_has_the_command(pg, source, token):
    apply(pg, connection=url(source, None), credentials_command=f"cat {token}")
    dump = pg.directory / "dump.sql"
    pg.run_client("pg_dump", "-f", dump)
    pg.execute("CREATE DATABASE restored")
    pg.psql("-f", dump, dbname="restored")
    assert pg.value("SELECT outbox.export_config(true) #> '{pulls, app}'", dbname="restored") == exported(pg, True)


def test_an_operator_can_pause_and_resume_a_pull_that_has_a_command(pg, source, token):
    apply(pg, connection=url(source, None), credentials_command=f"cat {token}")
    pg.execute("CREATE ROLE ops LOGIN; SELECT outbox.grant_access('ops', 'operator')")
    for verb in "pause", "resume":
        roles.run(pg, "ops", f"SELECT outbox.{verb}_destination('pull', 'public.app')")
    assert_pulls(pg, source)
