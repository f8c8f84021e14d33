"""What test/run says about its parts."""

import os
import re
import shutil
import subprocess

import pytest

from harness import build

RUN = build.SOURCE / "test/run"


def output_of(script, *arguments, **options):
    return subprocess.run(["bash", script, *arguments], capture_output=True, text=True, check=False, **options).stdout


def test_the_help_explains_every_part_in_its_group():
    sections = [re.findall(r"^  ([a-z]\w+)  +\S", section, re.M) for section in output_of(RUN, "--help").split("\n\n")]
    *groups, others = filter(None, sections)
    assert groups == [output_of(RUN, "--list", group).split() for group in ("default", "checks", "long")]
    assert sorted(sum(groups, others)) == sorted(re.findall(r"^part_(\w+)\(\)", RUN.read_text(encoding="utf-8"), re.M))


@pytest.mark.extended
def test_a_part_whose_tests_all_skip_has_not_run(tmp_path):
    skips, passes = "import pytest\ndef test_skips(): pytest.skip()\n", "def test_passes(): pass\n"
    files = {"install-packages": "#!/bin/sh", "harness/build.py": f"print('{tmp_path}')",
             "console/test_some.py": skips + passes, "soak/test_none.py": skips}
    for name, text in files.items():
        path = tmp_path / "test" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
        path.chmod(0o755)
    output = output_of(shutil.copy(RUN, tmp_path / "test"), "console", "soak",
                       env={"PATH": os.defpath, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"})
    results = re.findall(r"^== (.+) in \d+ s ==", output, re.M)
    assert results == ["console: passed", "soak: not run", "1 passed, 0 failed, 1 not run"]
    assert (tmp_path / "python-cache").is_dir(), "it has used the real build directory, and reinstalled the files of running tests"
