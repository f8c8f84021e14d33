"""The documented switch from triggers and a poller: first to outbox.adopt(), then to rules."""

import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

from harness import build
from harness.consumer import read_queue
from harness.pages import blocks, section
from harness.waiting import wait_until

PAGE = "how-to/migrating.md"
CONTEXT = ("event_type", "entity_type", "entity_id", "payload", "workspace_id", "project_id", "initiator_id", "initiator_type")
ISSUES = 20
OLD_SYSTEM = f"""
    CREATE VIEW classic_outbox AS TABLE public.outbox;
    ALTER TRIGGER capture ON issues RENAME TO issues_outbox;
    INSERT INTO issues (workspace_id, project_id, created_by_id, name, sequence_id, point)
    SELECT gen_random_uuid(), gen_random_uuid(), gen_random_uuid(), 'issue', i, 0 FROM generate_series(1, {ISSUES} + 3) AS i;
    -- A poller has crashed with these.
    UPDATE public.outbox SET claimed_at = now() - interval '1 day' WHERE id > {ISSUES}"""


def write(pg, stop, first):
    with pg.connect() as session:
        session.execute("SET plane.initiator_type = 'SYSTEM.IMPORT'")
        while not stop.wait(0.002):
            first += 7
            session.execute("UPDATE issues SET point = point + 1 WHERE sequence_id = %s", (first % ISSUES + 1,))


def test_the_switch_under_load_loses_nothing_and_keeps_order_and_context(stage, note):
    def wait_for_writes():
        goal = pg.value("SELECT sum(point) + 400 FROM issues")
        wait_until(lambda: pg.value("SELECT sum(point) FROM issues") > goal, 120)

    pg = stage.pg
    table, adopt = (code for _, code in blocks(section(PAGE, "## Adopt your outbox table")))
    ((_, use_rules),) = blocks(section(PAGE, "## Replace the triggers"))
    for script in "demo/tables.sql", "bench/plane.sql":
        pg.execute((build.SOURCE / script).read_text(encoding="utf-8"))
    pg.execute(table + OLD_SYSTEM)
    stop = threading.Event()
    with ThreadPoolExecutor() as pool, \
            subprocess.Popen([sys.executable, build.SOURCE / "bench/poller.py", pg.dsn(), stage.broker.url()]) as poller:
        writers = [pool.submit(write, pg, stop, first) for first in range(3)]
        try:
            wait_until(lambda: pg.value("SELECT count(processed_at) FROM public.outbox") > 400, 120)
            carried_over = pg.value(adopt)["carried_over"]
            wait_for_writes()
            pg.psql("-c", use_rules)
            wait_for_writes()
        finally:
            stop.set()
            poller.kill()
    assert [writer.exception() for writer in writers] == [None] * 3
    stage.wait_settled()
    events = {}
    for message in read_queue(stage.broker, stage.queue, ()):
        events.setdefault(message.envelope["event_id"], message.envelope)

    points = {}
    for event in events.values():
        data = event["payload"]["data"]
        points.setdefault(event["entity_id"], []).append(data["point"])
        assert [event[name] for name in CONTEXT[4:]] == [data["workspace_id"], data["project_id"], data["created_by_id"],
                                                         "SYSTEM.IMPORT" if data["point"] else "USER"]
    assert points == {issue: list(range(point + 1)) for issue, point in pg.execute("SELECT id::text, point FROM issues")}
    rows = [row for (row,) in pg.execute("SELECT to_json(o) FROM public.outbox AS o")]
    for row in rows:
        event = events[row["event_id"]]
        assert row["processed_at"] and [event[name] for name in CONTEXT] == [row[name] for name in CONTEXT]
        assert datetime.fromisoformat(event["created_at"]) == datetime.fromisoformat(row["created_at"])
    polled = sum("claimed_at" in event for event in events.values())
    note(f"{len(events)} events, all in order: {polled} polled, {len(rows) - polled} adopted ({carried_over} carried over,"
         f" 3 stuck), {len(events) - len(rows)} from the rule")
