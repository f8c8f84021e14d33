"""AWS keys from a user mapping, a file or a command."""

import json
from datetime import datetime, timedelta, timezone

import psycopg
import pytest

from harness import handlers
from harness.destinations import compare_with_log, wait_relay
from harness.sqs import error
from harness.waiting import wait_until


@pytest.fixture
def pg(brokerless):
    yield brokerless
    print(brokerless.log_text()[-4000:])


def attach(pg, sqs, **mapping):
    sqs.needs_login = False
    sqs.attach(pg)
    listed = ", ".join(f"{name} '{value}'" for name, value in mapping.items())
    pg.execute(f"CREATE USER MAPPING FOR PUBLIC SERVER d OPTIONS ({listed})")
    handlers.emit(pg, 1)        # the first event starts the workers


def write_keys(file, keys, seconds, zone=timezone.utc):
    """Returns when they expire."""
    end = datetime.now(zone) + timedelta(seconds=seconds)
    file.with_suffix(".new").write_text(json.dumps(keys | {"Expiration": end.isoformat().replace("+00:00", "Z")}))
    file.with_suffix(".new").replace(file)
    return end.timestamp()


def everything_shown(pg):
    return pg.psql("-c", "SELECT outbox.stats(), outbox.health(), outbox.metrics()") + pg.log_text()


def test_a_session_token_is_signed_and_never_shown(pg, sqs, moto):
    keys = moto.assume_role()
    sqs.script = lambda request: error(403, "InvalidSignatureException",
                                       f"bad {keys['SessionToken']}\nThe canonical string: {request.headers}")
    attach(pg, sqs, user=keys["AccessKeyId"], password=keys["SecretAccessKey"], session_token=keys["SessionToken"])
    wait_relay(pg, "last_error ~ 'InvalidSignatureException: bad hidden$'")
    sqs.script = lambda request: None
    compare_with_log(pg, sqs)
    assert "x-amz-security-token" in sqs.batches()[0].headers["authorization"]
    assert keys["SessionToken"][:20] not in everything_shown(pg)


@pytest.mark.parametrize("source, hours", [("file", -7), ("command", 0)])
def test_temporary_keys_are_replaced_before_they_expire(pg, sqs, moto, source, hours):
    file, old, new = pg.directory / "keys.json", moto.assume_role(), moto.assume_role()
    end = write_keys(file, old, 8, timezone(timedelta(hours=hours)))
    attach(pg, sqs, **{f"credentials_{source}": file if source == "file" else f"cat {file}"})
    wait_relay(pg, "confirmed = 1")
    write_keys(file, new, 3600)

    def sends_with_new_keys():
        handlers.emit(pg, 1)
        return sqs.gateway.requests[-1].headers["x-amz-security-token"] == new["SessionToken"]

    wait_until(sends_with_new_keys, interval=0.2)
    assert compare_with_log(pg, sqs).duplicates == 0
    wait_relay(pg, "reconnects = 0")
    assert max(request.at for request in sqs.gateway.requests if old["AccessKeyId"] in request.headers["authorization"]) < end


@pytest.mark.parametrize("code", ["AccessDeniedException", "QueueDoesNotExist"])
def test_keys_that_are_denied_access_are_read_again(pg, sqs, moto, code):
    file, old, new = pg.directory / "keys.json", moto.assume_role(), moto.assume_role()
    write_keys(file, old, 3600)
    sqs.script = lambda request: error(400, code) if old["AccessKeyId"] in request.headers["authorization"] else None
    attach(pg, sqs, credentials_file=file)
    wait_relay(pg, "parked = 1")
    write_keys(file, new, 3600)
    wait_relay(pg, "(confirmed, parked, reconnects) = (1, 0, 0)")


def test_a_file_may_have_a_byte_order_mark_comments_and_crlf(pg, sqs, moto):
    file, keys = pg.directory / "keys.json", moto.assume_role()
    members = {name: keys[name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")} | {"Version": 1}
    file.write_bytes(f"\ufeff# ours\n// from the AWS CLI\n{json.dumps(members, indent=2)}\n".replace("\n", "\r\n").encode())
    attach(pg, sqs, credentials_file=file)
    wait_relay(pg, "confirmed = 1")
    assert sqs.gateway.requests[-1].headers["x-amz-security-token"] == keys["SessionToken"]


def test_a_failed_refresh_is_a_warning_until_the_keys_expire(pg, sqs, moto):
    file = pg.directory / "keys.json"
    write_keys(file, moto.assume_role(), 10)
    attach(pg, sqs, credentials_command=f"cat {file}")
    wait_relay(pg, "confirmed = 1")
    file.unlink()
    wait_relay(pg, "last_error ~ 'could not refresh the AWS credentials.*exit code 1'")
    handlers.emit(pg, 1)
    wait_relay(pg, "confirmed = 2")
    wait_relay(pg, "state = 'backing off' AND last_error ~ '^credentials_command'")
    write_keys(file, moto.assume_role(), 3600)
    handlers.emit(pg, 1)
    compare_with_log(pg, sqs)


@pytest.mark.parametrize("text, message", [
    ("[default]\naws_secret_access_key = hunter2", "not valid JSON: line 1: invalid literal"),
    ('{"Credentials": {"AccessKeyId": "a", "SecretAccessKey": "hunter2"}}', '"AccessKeyId" is missing'),
    ('{"AccessKeyId": "a", "SecretAccessKey": "b", "Token": "hunter2"}', 'they have a member "Token"'),
    ('{"AccessKeyId": "a", \n"SecretAccessKey": hunter2}', "line 2: invalid literal"),
    ('{"AccessKeyId": "a", "SecretAccessKey": "hunter2", "Expiration": "2020-01-01T00:00:00Z"}', "have expired"),
    ('{"AccessKeyId": "a", "SecretAccessKey": "b", "Expiration": "hunter2"}', "not a valid time"),
    ('{"AccessKeyId": "a", "SecretAccessKey": "b", "SessionToken": "hunter2\\r\\nHost: x"}', "a line break")])
def test_invalid_keys_are_reported_but_not_shown_or_sent(pg, sqs, text, message):
    (pg.directory / "keys").write_text(text)
    attach(pg, sqs, credentials_file=pg.directory / "keys")
    wait_relay(pg, f"last_error ~ '{message}'")
    assert "hunter2" not in everything_shown(pg) and sqs.gateway.requests == []


def test_only_a_superuser_decides_where_the_keys_of_a_file_or_command_go(pg, sqs):
    trace = pg.directory / "ran"
    sqs.needs_login = False
    sqs.attach(pg)
    handlers.emit(pg, 1)
    pg.execute("CREATE ROLE app LOGIN; ALTER SERVER d OWNER TO app")
    wait_relay(pg, "last_error ~ 'has no user mapping'")
    with pg.connect(user="app") as session:
        for option in ("credentials_file", "credentials_command"):
            with pytest.raises(psycopg.errors.InsufficientPrivilege, match="only a superuser"):
                session.execute(f"CREATE USER MAPPING FOR PUBLIC SERVER d OPTIONS ({option} 'touch {trace}')")
        pg.execute(f"CREATE USER MAPPING FOR PUBLIC SERVER d OPTIONS (credentials_command 'touch {trace}')")
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="only a superuser"):
            session.execute("ALTER USER MAPPING FOR PUBLIC SERVER d OPTIONS (SET credentials_command 'true')")
    wait_relay(pg, "last_error ~ 'must belong to a superuser'")
    assert not trace.exists()
    pg.execute("ALTER SERVER d OWNER TO CURRENT_USER")
    wait_until(trace.exists)


def test_other_protocols_refuse_the_options_for_aws_keys(pg):
    pg.execute("""CREATE SERVER d FOREIGN DATA WRAPPER outbox_relay OPTIONS (host '127.0.0.1', port '1');
                  CREATE USER MAPPING FOR PUBLIC SERVER d OPTIONS (credentials_command 'true');
                  SELECT outbox.create_relay('r', '{"server": "d"}')""")
    handlers.emit(pg, 1)
    wait_relay(pg, "last_error ~ 'only for SQS'")
