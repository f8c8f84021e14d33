"""How the C++ sources belong together. Paths are relative to the top folder."""

import re
from functools import cache
from pathlib import Path

from harness.build import SOURCE

STANDALONE = (SOURCE / "src/standalone.txt").read_text(encoding="utf-8").splitlines()


def translation_unit(file):
    """The file's folder, if the Makefile compiles it with the others there. Otherwise the file itself."""
    is_joined = file.startswith("src/") and file not in STANDALONE and not file.endswith("_module.cpp")
    return str(Path(file).parent) if is_joined else file


@cache
def direct_includes(file):
    names = re.findall(r'^\s*#\s*include "(.+?)"', (SOURCE / file).read_text(encoding="utf-8"), re.MULTILINE)
    paths = ((SOURCE / folder / name).resolve() for name in names for folder in (Path(file).parent, "src", "test/unit"))
    return [str(path.relative_to(SOURCE)) for path in paths if path.is_file()]


def with_headers(files):
    """The files, and the project's headers that they include, also indirectly, in the order in which a compiler reads them."""
    reached = {}
    pending = files[::-1]
    while pending:
        if (file := pending.pop()) not in reached:
            reached[file] = None
            pending += direct_includes(file)[::-1]
    return list(reached)
