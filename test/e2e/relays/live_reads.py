"""A lane that is caught up queries one slice, unless events can be in several."""

import pytest

from harness.waiting import wait_until

EMIT = "SELECT outbox.emit('t', '{}')"
TURN = """UPDATE outbox.slice SET writing = false, until = now() WHERE writing;
          UPDATE outbox.slice SET writing = true WHERE slice = 1"""


def emit_one_by_one(stage, count):
    for _ in range(count):
        before = stage.stats().get("confirmed") or 0
        stage.pg.execute(EMIT)
        stage.wait_confirmed(before + 1, timeout=30)


def test_other_slices_are_not_read(stage):
    emit_one_by_one(stage, 3)
    with stage.pg.connect(autocommit=False) as holder:
        holder.execute("LOCK outbox.event_5")
        stage.pg.execute(EMIT)
        wait_until(lambda: stage.broker.depth(stage.queue) == 4, what="the event arrives")


@pytest.mark.server(max_prepared_transactions=1)
@pytest.mark.parametrize("restart", [False, True])
def test_a_late_commit_to_an_earlier_slice_is_found(stage, restart):
    emit_one_by_one(stage, 3)
    stage.pg.execute(f"BEGIN; {EMIT}; PREPARE TRANSACTION 'late'")
    stage.pg.execute(TURN)
    if restart:
        stage.pg.restart()
    emit_one_by_one(stage, 3)
    stage.pg.execute("COMMIT PREPARED 'late'")
    assert stage.pg.execute("SELECT slice, count(*) FROM outbox.event GROUP BY 1 ORDER BY 1") == [(0, 4), (1, 3)]
    assert stage.report(30).exact()
