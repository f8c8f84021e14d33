"""The steps of the guides in examples/plane, run as they are written."""

import os
import re
import subprocess

import yaml

from harness import build
from harness.pages import DOCS, blocks, section

MAIN = "../examples/plane/README.md"
OTHER_SETUPS = "../examples/plane/other-setups.md"
MANAGED = "../examples/plane/managed.md"
SERVICES = yaml.safe_load((build.SOURCE / "examples/plane/docker-compose.override.yaml").read_text(encoding="utf-8"))["services"]


def mounts(service):
    """What the override mounts: {path in the container: path in this repository}."""
    pairs = (volume.split(":")[:2] for volume in SERVICES[service]["volumes"])
    return {target: build.SOURCE / source.removeprefix("./outbox_relay/") for source, target in pairs}


def commands(page, start):
    """The shell blocks of the section whose title has this start."""
    (heading,) = re.findall(rf"^#+ {re.escape(start)}.*", (DOCS / page).read_text(encoding="utf-8"), re.MULTILINE)
    return [text for language, text in blocks(section(page, heading)) if language == "sh"]


def run(pg, script, superuser, links, typed="", **variables):
    """In the server's directory, where a test puts the files that the guide leaves to its reader. Returns the output."""
    for name, source in links.items():
        link = pg.directory / name
        if not link.exists():
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(source)
    variables |= {**pg.client_variables(user=superuser), "PATH": f"{pg.bin}:{os.environ['PATH']}"}
    done = subprocess.run(["bash", "-ec", script], cwd=pg.directory, env=variables, capture_output=True, text=True, check=False,
                          input=typed, start_new_session=True)      # without a terminal, psql's prompts read that input
    assert done.returncode == 0 and "ERROR" not in done.stderr, done.stderr
    return done.stdout


def follow(pg, title, superuser="plane"):
    """A section of the main guide. The server's directory stands for the root of the container plane-db."""
    (script,) = commands(MAIN, title)
    script = script.replace("docker compose exec plane-db ", "").replace(" /outbox_relay/", " outbox_relay/")
    # psql resolves ".." in a path by its text, so the links behave as mounts do.
    return run(pg, script, superuser, {target.lstrip("/"): source for target, source in mounts("plane-db").items()})


def take(pg, step, block=0):
    """A step for an edition with an outbox table."""
    run(pg, commands(OTHER_SETUPS, f"{step}. ")[block], "postgres", {name: build.SOURCE / name for name in ("demo", "examples")})


def undo(pg, step):
    take(pg, step, block=1)
