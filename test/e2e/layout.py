"""Includes between source folders point one way."""

import re
from pathlib import Path

SRC = Path(__file__).resolve().parents[2] / "src"

# A folder may include only itself and the folders before it. Capture and delivery are independent of each other.
SHARED = ["base", "pg", "log", "stats"]
DELIVERY = ["transport", "transport/amqp", "transport/http", "modules", "relay/message", "relay/flow", "worker", "relay/store",
            "destination", "handler", "webhook", "relay/lane", "retention", "supervisor", "relay/api", "inbox"]
CAPTURE = ["capture/json", "capture/rule", "capture/plan", "capture/schema", "capture/write", "capture/adopt",
           "capture/reconcile", "capture/backfill", "capture/ddl"]
ALLOWED = {folder: stack[:i + 1] for stack in (SHARED + DELIVERY, SHARED + CAPTURE) for i, folder in enumerate(stack)}
ALLOWED["jobs"] = SHARED + DELIVERY + CAPTURE + ["jobs"]

FILES = [path.relative_to(SRC) for path in sorted(SRC.rglob("*.[ch]pp")) if path.name != "module.cpp"]


def test_every_folder_has_a_place_in_the_order():
    assert {str(path.parent) for path in FILES} == set(ALLOWED)


def includes_of(path):
    return re.findall(r'^#include "(.+\.hpp)"', (SRC / path).read_text(encoding="utf-8"), re.MULTILINE)


def test_lanes_include_no_amqp_header_even_indirectly():
    reached = [str(path) for path in FILES if str(path.parent) in ("relay/lane", "relay/flow")]
    for path in reached:
        reached += set(includes_of(path)) - set(reached)
    assert [path for path in reached if "amqp" in path] == []


def test_no_file_includes_a_higher_folder():
    includes = [(path, header) for path in FILES for header in includes_of(path)]
    assert len(includes) > len(FILES)
    assert [f"{path} includes {header}" for path, header in includes
            if str(Path(header).parent) not in ALLOWED[str(path.parent)]] == []
