"""outbox.outbox and outbox.events(): what has become of each event, from positions, claims and parked rows."""

from datetime import timedelta

import psycopg
import pytest

from harness.waiting import wait_until


def emit(stage, event_type, key="1", count=1):
    stage.pg.execute("SELECT outbox.emit(%s, '{}', 'thing', %s) FROM generate_series(1, %s)", (event_type, key, count))


def states(stage, relay="default"):
    return dict(stage.pg.execute("SELECT event_type, state FROM outbox.events(%s)", (relay,)))


def of(stage, event_type):
    """The event's row of outbox.outbox as a dict."""
    with stage.pg.connect(row_factory=psycopg.rows.dict_row) as session:
        return session.execute("SELECT * FROM outbox.outbox WHERE event_type = %s", (event_type,)).fetchone()


@pytest.mark.core
def test_an_event_is_unclaimed_then_claimed_then_processed_and_says_since_when(stage):
    stage.pause()
    emit(stage, "thing.made")
    waiting = of(stage, "thing.made")
    assert (waiting["state"], waiting["claimed_at"], waiting["processed_at"]) == ("unclaimed", None, None)
    with stage.broker.hanging(stage.queue):
        stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
        wait_until(lambda: stage.stats()["in_flight"] == 1, 30, "it is in flight")
        claimed = of(stage, "thing.made")
        assert (claimed["state"], claimed["claim_count"], claimed["processed_at"]) == ("claimed", 1, None)
        assert timedelta() <= claimed["claimed_at"] - waiting["created_at"] < timedelta(minutes=5)
        stage.pg.execute("SELECT outbox.reclaim('0 seconds')")
        wait_until(lambda: (of(stage, "thing.made")["claim_count"] or 0) == 2, 30, "it is claimed again")
    stage.wait_settled()
    done = of(stage, "thing.made")
    assert (done["state"], done["claimed_at"], done["claim_count"]) == ("processed", None, None)
    assert claimed["claimed_at"] < done["processed_at"] < claimed["claimed_at"] + timedelta(minutes=5)


@pytest.mark.server(outbox_relay__progress_interval="10ms")
def test_the_time_is_that_of_the_first_record_that_settles_an_event_also_for_one_that_came_late(stage):
    """Hundreds of records of progress, and a transaction that ran beside them and committed last."""
    with stage.pg.connect(autocommit=False) as late:
        late.execute("SELECT outbox.emit('late.first', '{}')")
        for i in range(60):
            emit(stage, f"early.{i}")
            stage.wait_settled()
        settled_before = stage.pg.value("SELECT clock_timestamp()")
        late.commit()
    stage.wait_settled()
    rows = stage.pg.execute("SELECT event_type, created_at, processed_at FROM outbox.outbox ORDER BY id")
    assert len(rows) == 61 and rows[0][0] == "late.first"
    assert rows[0][2] > settled_before
    assert all(created < processed < settled_before for _, created, processed in rows[1:])
    assert [row[2] for row in rows[1:]] == sorted(row[2] for row in rows[1:])
    assert len({row[2] for row in rows}) > 20


def test_every_event_is_counted_once_whatever_has_become_of_it(stage):
    stage.broker.delete(queues=[stage.queue])
    stage.broker.declare(stage.queue, binding="good.#")
    emit(stage, "good.one", "1")
    emit(stage, "bad.one", "2")
    emit(stage, "good.two", "2")
    wait_until(lambda: stage.stats()["parked"] == 2, 30, "two are parked")
    stage.pg.execute("SELECT outbox.skip_event('relay', 'default', event_id::text, 'x') FROM outbox.event WHERE event_type = 'bad.one'")
    wait_until(lambda: states(stage) == {"good.one": "processed", "bad.one": "dead", "good.two": "processed"}, 30,
               "the dead one's key goes on")
    dead = of(stage, "bad.one")
    assert dead["claimed_at"] is not None and dead["processed_at"] is None
    assert stage.pg.value("SELECT count(*) FROM outbox.outbox") == 3


def test_a_relay_shows_what_its_filter_lets_through_since_it_began(stage):
    emit(stage, "old.one")
    stage.wait_settled()
    stage.pg.execute("""SELECT outbox.create_relay('chosen', '{"exchange": "", "event_types": "new.*", "lanes": 3}')""")
    stage.pause("chosen")
    for i in range(9):
        emit(stage, f"new.{i}", str(i))
    emit(stage, "other")
    assert states(stage, "chosen") == {f"new.{i}": "unclaimed" for i in range(9)}
    assert len(states(stage)) == 11
    with pytest.raises(psycopg.errors.UndefinedObject, match='relay "nobody" does not exist'):
        states(stage, "nobody")


@pytest.mark.server(connected=False)
def test_the_newest_events_and_one_by_its_id_come_from_the_indexes(stage):
    stage.write(10_000)
    stage.pg.execute("VACUUM ANALYZE outbox.event")
    for query in "ORDER BY id DESC LIMIT 20", "WHERE id = 1", "WHERE state = 'unclaimed' ORDER BY id LIMIT 20":
        plan = "\n".join(row[0] for row in stage.pg.execute(f"EXPLAIN SELECT * FROM outbox.outbox {query}"))
        assert "using event_0_id" in plan and "Seq Scan on event_0" not in plan and "Sort  (" not in plan, plan


# outbox.trace()

def trace(stage, event_id, relay="default"):
    """The event's row for the relay as a dict; relay None: that of an event that no relay has."""
    with stage.pg.connect(row_factory=psycopg.rows.dict_row) as session:
        rows = session.execute("SELECT * FROM outbox.trace(%s)", (event_id,)).fetchall()
    return next(row for row in rows if row["relay"] == relay)


def emit_one(stage, event_type="thing.made", key="1"):
    return stage.pg.value("SELECT outbox.emit(%s, '{}', 'thing', %s)", (event_type, key))


def wait_detail(stage, event_id, detail, timeout=30):
    wait_until(lambda: detail in (trace(stage, event_id)["detail"] or ""), timeout, f"the event waits for {detail}")
    return trace(stage, event_id)


def test_trace_says_what_an_event_waits_for_on_its_way(stage):
    stage.pause(reason="a new consumer")
    first, second = emit_one(stage), emit_one(stage)
    paused = wait_detail(stage, first, "postgres has paused the relay: a new consumer")
    assert (paused["state"], paused["lane"]) == ("unclaimed", 0) and paused["since"]
    with stage.broker.hanging(stage.queue):
        stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
        sent = wait_detail(stage, first, "the broker's confirm")
        assert sent["state"] == "claimed" and sent["since"] == sent["claimed_at"]
        (id,) = stage.pg.execute("SELECT id FROM outbox.event WHERE event_id = %s", (first,))[0]
        wait_detail(stage, second, f"event {id}, which is before it in its key")
    stage.wait_settled()
    done = trace(stage, second)
    with stage.pg.connect() as session:     # "IST" is Israel's time, when it is read back
        session.execute("SET datestyle = 'SQL, DMY'; SET timezone = 'Asia/Kolkata'")
        for source in ("outbox.trace(%s)", "outbox.outbox WHERE event_id = %s"):
            (time,) = session.execute(f"SELECT extract(epoch FROM processed_at)::float FROM {source}", (second,)).fetchone()
            assert time == pytest.approx(done["processed_at"].timestamp(), abs=1e-3)
    assert (done["state"], done["detail"]) == ("processed", None) and done["since"] == done["processed_at"]
    stage.broker.stop()
    third = emit_one(stage)
    away = wait_detail(stage, third, "its lane, which is backing off: could not connect to broker")
    assert away["state"] == "unclaimed" and away["claimed_at"] is None
    stage.broker.start()


def test_trace_says_what_a_parked_or_dead_event_waits_for(stage):
    stage.broker.delete(queues=[stage.queue])
    stage.broker.declare(stage.queue, binding="good.#")
    first, second = emit_one(stage, "bad.one"), emit_one(stage, "good.two")
    wait_until(lambda: stage.stats()["parked"] == 2, 30, "two are parked")
    unroutable = trace(stage, first)
    assert unroutable["state"] == "parked" and unroutable["detail"] == 'a queue that takes routing key "bad.one"'
    assert "no queue takes it" in unroutable["last_error"] and unroutable["next_attempt_at"]
    (id,) = stage.pg.execute("SELECT id FROM outbox.event WHERE event_id = %s", (first,))[0]
    assert trace(stage, second)["detail"] == f"event {id}, which is before it in its key"
    stage.pg.execute("SELECT outbox.skip_event('relay', 'default', %s, 'x')", (str(first),))
    assert trace(stage, first)["state"] == "dead" and "outbox.resend()" in trace(stage, first)["detail"]


def test_trace_tells_relays_apart(stage):
    stage.pause()
    old = emit_one(stage)
    stage.pg.execute("""SELECT outbox.create_relay('other', '{"exchange": "", "event_types": "thing.*"}')""")
    stage.pause("other")
    assert trace(stage, old)["state"] == "unclaimed"
    assert (trace(stage, old, "other")["state"], trace(stage, old, "other")["detail"]) == (
        "left out", "it was there before the relay began")
    filtered = emit_one(stage, "bird.made")
    assert trace(stage, filtered, "other")["detail"] == "the relay's filter does not let it through"


def test_trace_finds_the_transaction_that_hides_an_event_and_says_what_it_does_not_know(stage):
    with stage.pg.connect(autocommit=False) as session:
        (event_id,) = session.execute("SELECT outbox.emit('thing.made', '{}')").fetchone()
        mine = session.execute("SELECT state, detail FROM outbox.trace(%s)", (event_id,)).fetchall()
        assert mine == [("uncommitted", "the end of this transaction")]
        hidden = trace(stage, event_id, None)
        assert hidden["state"] == "uncommitted" and hidden["since"]
        assert hidden["detail"] == f"the end of its transaction in process {session.info.backend_pid}, which is idle in transaction"
        session.execute("PREPARE TRANSACTION 'forgotten one'")
        assert trace(stage, event_id, None)["detail"] == "COMMIT PREPARED 'forgotten one'"
        session.commit()
    stage.pg.execute("ROLLBACK PREPARED 'forgotten one'")
    for unknown in (event_id, "6ba7b810-9dad-41d1-80b4-00c04fd430c8"):
        assert trace(stage, unknown, None)["state"] == "unknown"
    own = "7ba7b810-9dad-41d1-80b4-00c04fd430c8"
    stage.pg.execute("SELECT outbox.emit('thing.made', '{}', event_id => %s)", (own,))
    stage.wait_settled()
    assert trace(stage, own)["state"] == "processed"
