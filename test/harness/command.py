"""Runs the command `outbox-relay`."""

import json
import subprocess
from contextlib import contextmanager

# Clears the screen in two ways, sets the title, overwrites the line, and reverses or hides text.
CONTROLS = "\x1b[2J\x9b2J\x1b]0;x\x07\r\x7f\u202e\u2066\u2028\U000e0041"


class Command:
    """Each call checks the exit code, and that no output can control a terminal. `errors` has the last call's messages."""

    def __init__(self, monkeypatch, capsys):
        self._monkeypatch, self._capsys, self.errors = monkeypatch, capsys, ""

    def use(self, pg):
        for name, value in pg.client_variables(user="postgres").items():
            self._monkeypatch.setenv(name, value)
        return pg

    def __call__(self, *arguments, code=0):
        from outbox_relay.cli import main       # conftest.py has put it on the path by now

        returned = main(list(map(str, arguments)))
        output, self.errors = self._capsys.readouterr()
        assert returned == code, output + self.errors
        assert (output + self.errors).replace("\n", "").isprintable()
        return output

    def json(self, *arguments, code=0):
        return json.loads(self(*arguments, "--json", code=code))

    def error(self, *arguments, code=1):
        self(*arguments, code=code)
        return self.errors


@contextmanager
def following(command, **options):
    """Yields a process of `tail` once it has its position. A background job would inherit that SIGINT is ignored."""
    with subprocess.Popen(["env", "--default-signal=INT", *command], stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                          encoding="utf-8", **options) as process:
        try:
            assert "waiting for events" in process.stderr.readline()
            yield process
        finally:
            process.kill()
