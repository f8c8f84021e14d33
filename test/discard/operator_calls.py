"""The calls that repair a destination, in a session that discards its caches. The workers keep theirs."""

import pytest

from harness.subjects import SUBJECTS
from harness.waiting import wait_until


@pytest.mark.long
@pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1")
@pytest.mark.parametrize("kind", SUBJECTS)
def test_a_failing_event_is_skipped_and_resent(stage, receiver, kind):
    def call(function, *arguments):
        return session.execute(f"SELECT outbox.{function}(%s, 'a'{', %s' * len(arguments)})", (kind, *arguments)).fetchone()[0]

    subject = SUBJECTS[kind](stage, receiver)
    subject.fail()
    blocker, _ = subject.emit(1), subject.emit(2)
    wait_until(lambda: subject.trace(blocker, "attempts > 0"))
    with stage.pg.connect() as session:
        session.execute("SET debug_discard_caches = 1")
        assert call("skip_event", blocker) is True
        wait_until(lambda: subject.row("dead") == (1,))
        call("pause_destination")
        wait_until(lambda: subject.row("state") == ("paused",))
        subject.repair()
        call("resume_destination")
        call("retry_now")
        wait_until(lambda: subject.arrived() == [2], 60)
        assert call("resend", blocker) == 1
        assert session.execute("SELECT * FROM outbox.queue_problems()").fetchall() == []
        assert session.execute("SELECT * FROM outbox.certificate_problems()").fetchall() == []
        if kind != "inbox":
            session.execute("CALL outbox.drain_destination(%s, 'a', '5 min')", (kind,))
    wait_until(lambda: subject.arrived() == [2, 1])
