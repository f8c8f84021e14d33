"""The command line as users install it: from the wheel, outside the checkout, and without the console's dependencies."""

import json
import subprocess

import pytest

from harness.command import following
from harness.pages import blocks, section
from harness.receiver import wait_webhook
from harness.releases import CURRENT
from harness.waiting import wait_until


@pytest.mark.core
def test_a_webhook_is_configured_watched_and_repaired(brokerless, receiver, install, wheel, tmp_path):
    pg, packages = brokerless, install(wheel)
    program = packages / "bin/outbox-relay"
    variables = dict(pg.client_variables(user="postgres"), PYTHONPATH=str(packages), ACME_URL=receiver.url, ACME_SECRET="hunter2")

    def run(*arguments, codes=(0,), **options):
        done = subprocess.run([program, *arguments], cwd=tmp_path, env=variables, capture_output=True, text=True, **options)
        print("$ outbox-relay", *arguments, f"\n{done.stdout}{done.stderr}[{done.returncode}]")
        assert done.returncode in codes
        return done.stdout

    assert run("--version") == f"outbox-relay {CURRENT}.0\n"
    ((_, example),) = blocks(section("reference/command-line.md", "## config"))
    assert "created" in run("config", "apply", "-", input=example)
    receiver.answer = lambda request: 410
    with following([program, "tail"], cwd=tmp_path, env=variables) as tail:
        event_id = str(pg.value("SELECT outbox.emit('issues.created', '{}')"))
        assert event_id in tail.stdout.readline()
    wait_webhook(pg, "acme", "state = 'disabled'")
    status = run("status", codes=(4, 5))
    assert "webhook acme: webhook failures" in status and "outbox-relay resume" in status
    assert "acme" in run("trace", event_id)

    assert "retry_schedule" in run("config", "apply", "-", input=example + "    retry_schedule: [1]\n")
    receiver.answer = lambda request: 200
    assert "resumed" in run("resume", "--state", "disabled")
    wait_webhook(pg, "acme", "delivered = 1 AND state = 'active'")

    receiver.answer = lambda request: 400
    pg.execute("SELECT outbox.emit('issues.updated', '{}')")
    wait_webhook(pg, "acme", "dead = 1")
    receiver.answer = lambda request: 200
    run("resume", "acme")
    assert json.loads(run("resend", "ac*", "--json")) == [{"kind": "webhook", "name": "acme", "action": "resent", "events": 1}]
    assert [request.json["event_type"] for request in receiver.wait(2)] == ["issues.created", "issues.updated"]
    wait_until(lambda: run("status", codes=(0, 4, 5)).startswith("Status: ok"))
