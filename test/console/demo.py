"""`bash demo/run --keep`, from its output to a repaired webhook."""

import re
import subprocess

from harness import build, processes
from harness.browser import Visitor
from harness.waiting import wait_until


def test_the_demo_has_a_console_with_live_traffic_and_a_webhook_to_repair(chromium, tmp_path):
    output = tmp_path / "output"
    with output.open("wb") as file:
        demo = subprocess.Popen(["bash", build.SOURCE / "demo/run", "--keep"], stdout=file, stderr=file)
    try:
        wait_until(lambda: "as they arrive" in output.read_text() or demo.poll() is not None, 900, interval=0.2)
        found = re.search(r"(http://\S+)\s+Role: (\S+)\s+Password: (\S+)", output.read_text())
        assert found, output.read_text()
        visitor = Visitor(chromium, found.group(1))
        visitor.emulate(1280, "light")
        visitor.log_in(*found.groups()[1:])
        wait_until(visitor.charted, 30, "the chart shows a rate", interval=0.3)
        assert re.search(r"webhook globex \S+ · \S+ disabled .* webhook acme \S+ · \S+ active", visitor.words())
        visitor.screenshot("demo")
        visitor.click("globex")
        visitor.click("Resume")
        visitor.wait_for("HTTP status 422", "#retries")
        visitor.click("Skip…")
        visitor.click("Skip")
        visitor.wait_for("Dead letters 1")
        visitor.click("Wait until drained")
        assert visitor.text("[role=status]").startswith("Drained")
    finally:
        chromium.get("about:blank")
        processes.end(demo)
    assert demo.returncode == 0, output.read_text()
