"""What test/run accepts, and what it says about its parts."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from harness import build, processes

RUN = build.SOURCE / "test/run"


def run(script, *arguments, **options):
    return subprocess.run(["bash", script, *arguments], capture_output=True, text=True, check=False, **options)


def test_every_name_in_the_help_stands_for_suites_that_exist():
    names = re.findall(r"^  ([a-z]\w+)  +\S", run(RUN, "--help").stdout, re.M)
    assert len(names) > 10
    parts = run(RUN, "--list", *names)
    assert parts.returncode == 0, parts.stderr
    words = {word for word in parts.stdout.split() if not re.match("[A-Z_]+=", word)}
    assert run(RUN, "--list", *words).stderr == ""


def test_an_option_replaces_that_of_a_group():
    assert run(RUN, "--list", "discard", "--server=assertions18").stdout == "discard --server=assertions --server=assertions18\n"


@pytest.mark.parametrize("argument", ["misspelled", "harness", "--server=other", "--depth=all", "--sample=0", "-k"])
def test_a_wrong_argument_is_refused(argument):
    refused = run(RUN, argument)
    assert refused.returncode == 2 and f'"{argument}"' in refused.stderr


def test_the_help_of_the_benchmarks_installs_nothing(tmp_path):
    answer = run(shutil.copy(build.SOURCE / "bench/run", tmp_path), "--help")       # without the installer beside it
    assert answer.returncode == 0 and "bash bench/run drain" in answer.stdout


@pytest.fixture
def summary(tmp_path):
    """summary(*arguments, **variables): the exit status and the results of a run in a checkout with four tiny tests."""
    header = "import pytest\n"
    files = {"install-packages": "#!/bin/sh", "harness/build.py": f"print('{tmp_path}/builds')", "groups.txt": "both build log",
             "harness/empty_runs.py": (build.SOURCE / "test/harness/empty_runs.py").read_text(encoding="utf-8"),
             "conftest.py": "def pytest_addoption(parser):\n    parser.addoption('--depth'); parser.addoption('--sample')",
             "soak/test_none.py": header + "def test_skips(): pytest.skip()",
             "log/test_some.py": header + "def test_passes(): pass\ndef test_fails(): assert 0\n"
                                          "@pytest.mark.deadline\ndef test_in_time(): pass"}
    for name, text in files.items():
        path = tmp_path / "test" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
        path.chmod(0o755)

    def run_copy(*arguments, **variables):
        done = run(shutil.copy(RUN, tmp_path / "test"), *arguments, "--depth=long", env={"PATH": os.defpath, **variables})
        assert (tmp_path / "python-cache").is_dir(), "it has used the real build directory"
        return done.returncode, re.findall(r"^(passed|FAILED|not run) +\d+ s  (\w+)", done.stdout, re.M)

    return run_copy


def test_a_selection_by_name_passes_although_it_leaves_no_test_with_a_deadline(summary):
    assert summary("log", "soak", PYTEST_ADDOPTS="-k 'passes or skips'") == (0, [("passed", "log"), ("not run", "soak")])


def test_a_run_fails_if_a_test_fails_or_none_has_run(summary):
    assert summary("log") == (1, [("FAILED", "log")])
    assert summary("soak", PYTEST_ADDOPTS="-k misspelled") == (1, [("not run", "soak")])
    assert summary("both", PYTEST_ADDOPTS="-k misspelled") == (1, [("not run", "build")])


def test_a_server_ends_with_a_run_that_is_interrupted_while_it_starts():
    program = "from harness.processes import start; print(start(['sleep', '60'], '/dev/null', None).pid); raise KeyboardInterrupt"
    interrupted = subprocess.run([sys.executable, "-c", program], cwd=build.SOURCE / "test", capture_output=True, check=False)
    assert not processes.alive(int(interrupted.stdout))
