"""The console as users install it: from the wheel, with its extra from PyPI, outside the checkout."""

import re
import subprocess
from http.cookiejar import CookieJar
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

from harness import processes, virtualenvs
from harness.django_project import pip
from harness.waiting import wait_until

EXTRA = ["flask", "flask-wtf", "psycopg[binary]", "waitress"]


def test_the_console_runs_from_the_wheel(brokerless, wheel, tmp_path):
    pg, python, port = brokerless, virtualenvs.python_with(EXTRA), processes.free_port()
    pip(python, "install", "--target", tmp_path / "packages", wheel)
    pg.execute("CREATE ROLE viewer LOGIN PASSWORD 'secret' IN ROLE pg_monitor")
    pg.require_password("viewer")
    pg.restart()
    log = tmp_path / "log"
    with log.open("wb") as output:
        command = [tmp_path / "packages/bin/outbox-relay", "console", f"host=127.0.0.1 port={pg.port} dbname=postgres",
                   f"--port={port}"]
        console = subprocess.Popen(command, cwd=tmp_path, stderr=output, env={"PYTHONPATH": str(tmp_path / "packages")})
    opener = build_opener(ProxyHandler({}), HTTPCookieProcessor(CookieJar()))

    def fetch(path, **form):
        with opener.open(f"http://127.0.0.1:{port}{path}", urlencode(form).encode() or None, timeout=30) as response:
            return response.read().decode()

    try:
        wait_until(lambda: b"Serving on" in log.read_bytes() or console.poll() is not None)
        token = re.search(r'name="csrf_token" value="(.*?)"', fetch("/login")).group(1)
        overview = fetch("/login", role="viewer", password="secret", csrf_token=token)
        files = set(re.findall(r'"(/static/.*?)"', overview))
        assert "Destinations, worst first" in overview and len(files) == 3 and all(map(fetch, files))
    finally:
        processes.end(console)
        print(log.read_text(encoding="utf-8"))
