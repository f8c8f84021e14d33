"""The ring of slices: what comes to a slice between the look at it and the lock on it keeps it."""

import pytest

EMIT = "SELECT outbox.emit('t', '1')"
SNAPSHOT = "SELECT pg_current_snapshot()::text"


@pytest.fixture
def claim(log):
    """claim(snapshot, *relays): whether the first slice, which is full and old, can be had after such a look."""
    def claim(snapshot, *relays):
        return log.value("SELECT probe_claim(0, %s, %s)", (snapshot, f"{{{','.join(map(str, relays))}}}"))

    log.set(outbox_relay__max_retained="1kB")
    claim.earlier = log.value(SNAPSHOT)
    log.execute(EMIT)
    claim.before = log.value(SNAPSHOT)
    log.execute("UPDATE outbox.slice SET writing = slice = 1, until = CASE slice WHEN 0 THEN now() - interval '1 year' END")
    log.execute("INSERT INTO outbox.slice_release VALUES (0, '{1, 2}', '{}', now())")
    return claim


def test_an_event_has_come(claim):
    assert claim(claim.earlier) is False
    assert claim(claim.before) is True


def test_a_relay_has_come(log, claim):
    log.execute("""SELECT outbox.create_relay('late', '{"start": "beginning"}')""")
    default, late = (relay_id for (relay_id,) in log.execute("SELECT relay_id FROM outbox.relay ORDER BY name"))
    assert claim(claim.before, default) is False
    assert claim(claim.before, default, late) is True
