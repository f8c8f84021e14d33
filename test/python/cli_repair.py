"""`outbox-relay pause`, `resume` and `resend`."""

import re

import pytest

from harness.console import create_operator
from harness.pages import section
from outbox_relay.cli.arguments import STATES


@pytest.fixture
def pg(resting):
    create_operator(resting, "unused")
    resting.execute("""
        SELECT outbox.create_webhook(name, 'http://127.0.0.1:1') FROM unnest('{a_1, a_2, ab}'::text[]) AS name;
        SELECT outbox.create_relay('ab', '{}'), outbox.pause_destination('webhook', 'a_2', 'unpaid')""")
    return resting


def actions(command, *arguments, code=0):
    return {row["name"]: row["action"] for row in command.json(*arguments, "-U", "oncall", code=code)}


@pytest.mark.core
def test_a_pattern_changes_no_earlier_pause_unless_it_is_asked_to(command, pg):
    assert actions(command, "pause", "a_*", "--reason", "deploy") == {"a_1": "paused"}
    assert pg.execute("SELECT pause_reason FROM outbox.webhooks ORDER BY name") == [("deploy",), ("unpaid",), (None,)]
    assert actions(command, "resume", "*", code=1) == {"a_1": "left paused", "a_2": "left paused"}
    assert actions(command, "resume", "a_1") == {"a_1": "resumed"}
    assert actions(command, "resume", "*", "--include-manual") == {"a_2": "resumed"}
    assert actions(command, "resend", "*") == {} and "nothing to resend" in command.errors


def test_resuming_by_state_after_a_restore_keeps_manual_pauses(command, pg):
    pg.execute("UPDATE outbox.installation SET log_id = gen_random_uuid()")
    assert actions(command, "resume", "--state=paused", "--kind=webhook") == {
        "a_1": "resumed", "a_2": "left paused", "ab": "resumed"}
    command("resume", "--state=paused")
    assert pg.execute("SELECT name FROM outbox.destinations WHERE state = 'paused'") == [("a_2",)]


def test_a_mistake_in_the_selection_changes_nothing(command, pg):
    assert 'matches "typo"' in command.error("pause", "a_1", "typo")
    assert "--kind" in command.error("pause", "a_1", "ab")
    assert "disabled" in command.error("pause", "--state=disbaled", code=2)
    assert "'*'" in command.error("pause", code=2)
    assert pg.execute("SELECT name FROM outbox.destinations WHERE state = 'paused'") == [("a_2",)]


def test_every_documented_state_can_be_selected():
    cells = re.findall(r"^\| (`.*?) \|", section("how-to/monitoring.md", "## Lane states"), re.MULTILINE)
    assert {"active", "disabled", *re.findall("`(.*?)`", "".join(cells))} == set(STATES)
