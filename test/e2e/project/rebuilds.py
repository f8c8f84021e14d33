"""The Makefile compiles what has changed, and nothing else. These tests give it a few tiny sources."""

import os
import re
import shutil
import subprocess

from harness import build


def add(tree, name):
    path = tree / "src" / f"{name}.cpp"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f'extern "C" int defined_by_{path.stem}() {{ return 0; }}\n', encoding="ascii")
    return path


def make(tree):
    """Returns how many units it has compiled, and the files that the library then has."""
    commands = subprocess.check_output(build.make_command(build.system_pg_config(), "outbox_relay.so"), cwd=tree, text=True)
    symbols = subprocess.check_output(["nm", "outbox_relay.so"], cwd=tree, text=True)
    return len(re.findall(r" -c -o \S+/unit.o ", commands)), "".join(sorted(re.findall(r"defined_by_(\w)", symbols)))


def test_a_unit_follows_the_files_of_its_folder(tmp_path):
    shutil.copy(build.SOURCE / "Makefile", tmp_path)
    first, _, moved, _ = (add(tmp_path, name) for name in ("base/a", "base/b", "base/c", "log/d"))
    for name in "base/precompiled.hpp", "standalone.txt":
        (tmp_path / "src" / name).touch()
    assert make(tmp_path) == (2, "abcd")
    assert make(tmp_path) == (0, "abcd")
    first.unlink()
    assert make(tmp_path) == (1, "bcd")
    moved.rename(tmp_path / "src/log/c.cpp")
    assert make(tmp_path) == (2, "bcd")
    os.utime(add(tmp_path, "log/e"), (0, 0))
    assert make(tmp_path) == (1, "bcde")
    add(tmp_path, "log/d")
    assert make(tmp_path) == (1, "bcde")
