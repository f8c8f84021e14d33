"""`bash demo/run --keep`, from its output to a repaired webhook."""

import re
import subprocess
from pathlib import Path

import psycopg

from harness import build, processes
from harness.browser import Visitor
from harness.waiting import wait_until

# What a visitor may try, and what the demo then prints.
EXPERIMENTS = [
    ("UPDATE issues SET priority = 'urgent' WHERE sequence_id = 1", "received epic.updated, and scheduled a reminder"),
    ("UPDATE outbox.scheduled SET deliver_at = now()", "the consumer received reminder.due (Review the sprint)"),
    ("CREATE TABLE pets (id int PRIMARY KEY, legs int); SELECT outbox.track('pets'); INSERT INTO pets VALUES (1, 4)",
     "id: 1, legs: 4"),
    ("TRUNCATE pets", "pets.truncated"),
    ("""SELECT outbox.emit('t', '{"data": {}, "previous_attributes": {"gone": 1}}')""", "gone: 1 -> null"),
    ("""SELECT outbox.emit('t', '{"previous_attributes": "no object"}')""", "no object"),
    ("""SELECT outbox.create_relay('other', '{"exchange": "", "routing_key": "demo", "body": "payload"}');
        COMMIT; SELECT outbox.emit('t', '["bare"]')""", '["bare"]'),
]


def check_experiments(demo, output):
    port = re.search(r"-p (\d+) -U postgres", output.read_text()).group(1)
    with psycopg.connect(host="127.0.0.1", port=port, user="postgres", autocommit=True) as session:
        for sql, printed in EXPERIMENTS:
            session.execute(sql)
            wait_until(lambda: printed in output.read_text() or demo.poll() is not None, 30, f"the demo prints {printed}")
            assert demo.poll() is None, output.read_text()[-600:]


def test_the_demo_has_a_console_with_live_traffic_and_a_webhook_to_repair(chromium, tmp_path, pg_config):
    library = Path(build.ask(pg_config, "pkglibdir"), "outbox_relay.so")
    installed_at = library.stat().st_mtime_ns
    output = tmp_path / "output"
    with output.open("wb") as file:
        demo = subprocess.Popen(["bash", build.SOURCE / "demo/run", "--keep"], stdout=file, stderr=file)
    try:
        wait_until(lambda: "as they arrive" in output.read_text() or demo.poll() is not None, 900, interval=0.2)
        found = re.search(r"(http://\S+)\s+Role: (\S+)\s+Password: (\S+)", output.read_text())
        assert found, output.read_text()
        assert library.stat().st_mtime_ns == installed_at, "the demo has replaced the library that other tests are using"
        visitor = Visitor(chromium, found.group(1))
        visitor.emulate(1280, "light")
        visitor.log_in(*found.groups()[1:])
        wait_until(visitor.charted, 30, "the chart shows a rate", interval=0.3)
        assert re.search(r"webhook globex \S+ · \S+ disabled .* webhook acme \S+ · \S+ active", visitor.words())
        assert "reminders" in visitor.words()
        visitor.screenshot("demo")
        visitor.click("globex")
        visitor.click("Resume")
        visitor.wait_for("HTTP status 422", "#retries")
        visitor.click("Skip…")
        visitor.click("Skip")
        visitor.wait_for("Dead letters 1")
        visitor.click("Wait until drained")
        assert visitor.text("[role=status]").startswith("Drained")
        check_experiments(demo, output)
    finally:
        chromium.get("about:blank")
        processes.end(demo)
    assert demo.returncode == 0, output.read_text()
