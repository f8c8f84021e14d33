"""The steps of examples/plane/README.md, run as they are written."""

import os
import subprocess
import textwrap

from harness import build
from harness.pages import blocks, section

PAGE = "../examples/plane/README.md"
TEXT = (build.SOURCE / "examples/plane/README.md").read_text(encoding="utf-8")


def code(step, language):
    """The step's code blocks. Of the shell's, the first takes the step, and the second undoes it."""
    (heading,) = (line for line in TEXT.splitlines() if line.startswith(f"## {step}. "))
    return [textwrap.dedent(text) for kind, text in blocks(section(PAGE, heading).replace("\n  ```", "\n```")) if kind == language]


def run(pg, commands):
    """In the server's directory, where a test puts the files that the guide leaves to its reader."""
    for folder in "demo", "examples":
        if not (pg.directory / folder).exists():
            (pg.directory / folder).symlink_to(build.SOURCE / folder)
    variables = {**pg.client_variables(), "PATH": f"{pg.bin}:{os.environ['PATH']}"}
    done = subprocess.run(["bash", "-ec", commands], cwd=pg.directory, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "ERROR" not in done.stderr, done.stderr


def take(pg, step):
    run(pg, code(step, "sh")[0])


def undo(pg, step):
    run(pg, code(step, "sh")[1])
