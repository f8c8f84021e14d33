"""Includes between source folders point one way."""

import re
from collections import Counter
from pathlib import Path

import pytest

from harness.cpp_files import direct_includes, translation_unit, with_headers

pytestmark = pytest.mark.core

SRC = Path(__file__).resolve().parents[3] / "src"

# From the bottom up. A folder may include lower layers, but not the other folders of its own. "." is the parent's own files.
LAYERS = {
    "src": ["base", "pg transport", "log sender stats worker", "capture relay",
            "consumer inbox jobs pull retention scheduler", "replica supervisor"],
    "pg": [".", "roles tables"],
    "transport": [".", "amqp http kafka postgres redis", "remote sqs"],
    "log": [".", "write read"],
    "relay": ["message", "flow", "store", "broker handler webhook", "webhook_store", "lane", "api"],
    "capture": ["json", "rule", "lists", "plan", "schema", "event", "queue", "write", "adopt reconcile backfill",
                "catalog", "watch", "advice", "guard", "migration track"],
}
LEVELS = {parent: {name: level for level, layer in enumerate(layers) for name in layer.split()}
          for parent, layers in LAYERS.items()}

FILES = [path.relative_to(SRC) for path in sorted(SRC.rglob("*.[ch]pp")) if path.name != "module.cpp"]


def test_every_folder_has_a_place_in_the_order():
    placed = {Path(top, name) for top in LEVELS["src"] for name in LEVELS.get(top, ["."])}
    assert {path.parent for path in FILES} == placed


def may_include(folder, other):
    (top, sub), (other_top, other_sub) = ((*path.parts, ".")[:2] for path in (folder, other))
    if top != other_top:
        return LEVELS["src"][other_top] < LEVELS["src"][top]
    return sub == other_sub or LEVELS[top][other_sub] < LEVELS[top][sub]


def includes_of(path):
    return [header.removeprefix("src/") for header in direct_includes(f"src/{path}")]


def test_lanes_include_no_amqp_header_even_indirectly():
    reached = with_headers([f"src/{path}" for path in FILES if str(path.parent) in ("relay/lane", "relay/flow")])
    assert "src/transport/publisher.hpp" in reached
    assert [path for path in reached if "amqp" in path] == []


def test_no_file_includes_a_higher_folder():
    includes = [(path, header) for path in FILES for header in includes_of(path)]
    assert len(includes) > len(FILES)
    assert [f"{path} includes {header}" for path, header in includes if not may_include(path.parent, Path(header).parent)] == []


def test_the_code_that_runs_in_a_writer_includes_no_delivery_code():
    assert [f"{path} includes {header}" for path in FILES if path.parts[0] in ("capture", "log", "stats")
            for header in includes_of(path) if header.startswith(("transport/", "worker/"))] == []


def local_names(path):
    """What the file defines in its anonymous namespaces, except aliases."""
    blocks = re.findall(r"^namespace {\n(.*?)^} // namespace$", path.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    code = re.sub(r'R"(\w*)\(.*?\)\1"', "", "".join(blocks), flags=re.DOTALL)
    types = re.findall(r"^(?:struct|class|enum class|enum) (\w+)", code, re.MULTILINE)
    others = re.findall(r"^(?!using |template |class |struct |enum )[\w\[][^=({;\n]*?[ *&](\w+) ?[(={;\[]", code, re.MULTILINE)
    return {*types, *others}


def test_the_files_of_a_translation_unit_share_no_local_name():
    """The compiler accepts overloads, and one file could then call the other's function."""
    names = Counter((translation_unit(f"src/{path}"), name) for path in FILES for name in local_names(SRC / path))
    assert len(names) > len(FILES)
    assert [name for name, files in names.items() if files > 1] == []


def test_the_namespace_of_a_new_file_follows_its_folder():
    older = (SRC.parent / "test/lint/exempt.txt").read_text(encoding="utf-8").splitlines()
    for path in FILES:
        opened = re.findall(r"^} // namespace (outbox[\w:]*)$", (SRC / path).read_text(encoding="utf-8"), re.MULTILINE)
        folders = [name.removesuffix("_store") for name in path.parent.parts]       # the tables of the folder with that name
        allowed = {"outbox", "base", path.stem} if path.parts[0] == "base" else {*folders, path.stem}
        assert f"src/{path}" in older or all(name.split("::")[-1] in allowed for name in opened), path


def test_each_step_of_the_tour_names_a_function_of_its_file():
    steps = re.findall(r"^### \d+\. \[`([\w:]+)\(\)`\]\((.*?)\)", (SRC / "README.md").read_text(encoding="utf-8"), re.MULTILINE)
    assert len(steps) == 12
    assert [name for name, file in steps if f" {name}(" not in (SRC / file).read_text(encoding="utf-8")] == []
