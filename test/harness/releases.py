"""The released versions, and the one in development."""

import os
import re
import subprocess
from typing import NamedTuple
from unittest import SkipTest

from harness import build

CURRENT = re.search(r"default_version = '(.+)'", (build.SOURCE / "outbox_relay.control").read_text(encoding="ascii")).group(1)


class Release(NamedTuple):
    commit: str
    sha256: str     # of the script that installs it, or updates to it


RELEASES = {
    "1.0": Release("ad197a5", "3cc30133cdb5a7249b229767a16d7e48939acb508acf8045b702f3291268715d"),
    "1.1": Release("1470dd7", "42dca413a1a49bb5d33fa3d4b4cd2a31a9561bb38ee025c6e8786535739fe35a"),
    "1.2": Release("0e0fee0", "c8fb8c82da735ca95d4644fcda4a8fb1cb70450788b3e6bd6425ede045eb425a"),
    "1.3": Release("3c25d48", "55e96677ff8e70321031e38d3a028d3439afa22c7fe832ebf7b3691c3482cc12"),
    "1.4": Release("7bddcb2a", "9828c56e7d56f62ecc62c7d107232d4543dd98c6083e7f801d96286027130240"),
    "1.5": Release("d6b5f0b3", "e78bd5d70ad81346af04897fe2f13e61cca52df101355fbf61a41d0801623586"),
}
LATEST = list(RELEASES)[-1]


def installed(pg):
    return pg.value("SELECT extversion FROM pg_extension WHERE extname = 'outbox_relay'")


def update(pg):
    assert installed(pg) in RELEASES
    pg.execute("ALTER EXTENSION outbox_relay UPDATE")
    assert installed(pg) == CURRENT


def file_of(version, path):
    """Its text in that release, or "" if the checkout has no history."""
    return subprocess.run(["git", "show", f"{RELEASES[version].commit}:{path}"], cwd=build.SOURCE, text=True, capture_output=True,
                          check=False).stdout


def programs(version):
    """Builds a release from the git history, and returns the directory of a server that has it.

    OUTBOX_RELEASES may list the releases to build. A test that needs another one is then skipped.
    """
    if version not in os.environ.get("OUTBOX_RELEASES", version).split():
        raise SkipTest(f"OUTBOX_RELEASES does not list {version}")
    commit = RELEASES[version].commit
    with build.locked(build.directory()) as directory:
        source = directory / commit
        source.mkdir(exist_ok=True)
        archive = subprocess.check_output(["git", "archive", commit], cwd=build.SOURCE)
        subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
        # It builds faster without debug information. Before 1.4, only this variable adds options for the compiler.
        return build.build("WERROR=-g0", source=source).parent
