"""A lane reads no more of the log than it needs: one slice if it is caught up, and only its own payloads."""

import pytest

from harness import handlers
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


def test_no_payload_is_fetched_for_another_lane_or_a_filtered_event(brokerless):
    def fetches():
        pg.restart()        # a process reports its statistics at the latest when it exits
        return pg.value("SELECT pg_stat_get_numscans(indexrelid) FROM pg_index JOIN pg_class ON indrelid = reltoastrelid"
                        " WHERE oid = 'outbox.event_0'::regclass")

    pg = brokerless
    pg.execute("SELECT outbox.emit(type, (SELECT jsonb_agg(md5(i::text)) FROM generate_series(1, 300) AS i), 'thing', key::text)"
               " FROM unnest('{wanted, other}'::text[]) AS type, generate_series(1, 30) AS key")
    before = fetches()
    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg, lanes=3, event_types="wanted", start="beginning")
    handlers.wait_calls(pg, 30)
    assert 30 <= fetches() - before <= 60    # a lane reads a chunk again if a relay changes meanwhile
