"""test/release remembers what has passed, and resumes. The scripts that it calls are replaced by stubs."""

import os
import shutil
import subprocess

import pytest

from harness import build, processes
from harness.waiting import wait_until

# Records the part that calls it, which is the name of its log.
# The file NAME.fail makes it fail, NAME.skip makes it skip, and NAME.hang makes it wait.
STUB = """#!/bin/bash
name=$(basename "$(readlink /proc/$$/fd/1)" .log)
echo "$name" >> calls
echo "$name $SEED" >> seeds
[[ $0 != test/run ]] || echo "$*" >> arguments
[[ ! -e $name.hang ]] || { echo $$ > pid.new; mv pid.new pid; exec sleep 60; }
[[ ! -e $name.skip ]] || echo "== 3 passed, 0 failed, 1 not run in 0 s =="
[[ ! -e $name.fail ]]
"""
PARTS = ["tests", "checks", "valgrind", "long", "faults", "updates", "kafka", "patroni", "citus", "monitor", "soak", "assertions",
         "discard", "assertions18", "versions", "musl", "rabbitmq4", "libcurl", "fuzz", "image", "git", "readme", "bookworm",
         "experimental"]


class Checkout:
    def __init__(self, top):
        self.top = top
        for name in ("run", "fuzz/run", "new-user", "platforms"):
            self.write(f"test/{name}", STUB)
        self.write("bin/id", "#!/bin/sh\necho 0\n")
        self.write("bin/micromamba", "")
        self.write("Makefile", "RELEASES = 1.0 1.1\n")
        self.write("src/lane.cpp", "")
        self.write("docs/page.md", "")
        shutil.copy(build.SOURCE / "test/release", top / "test")
        subprocess.run(["git", "init", "-q"], cwd=top, check=True)
        self.commit()

    def commit(self):
        for command in "add src docs test", "-c user.name=test -c user.email=test@localhost commit -qm test":
            subprocess.run(["git", *command.split()], cwd=self.top, check=True)

    def write(self, name, text):
        (self.top / name).parent.mkdir(parents=True, exist_ok=True)
        (self.top / name).write_text(text, encoding="utf-8")
        (self.top / name).chmod(0o755)

    def start(self, *arguments, **variables):
        self.write("calls", "")
        environment = {"PATH": f"{self.top}/bin:{os.defpath}", "RELEASE_DIR": str(self.top / "results"), **variables}
        return subprocess.Popen(["bash", self.top / "test/release", *arguments], env=environment, text=True,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def run(self, *arguments, **variables):
        """The exit status, and the parts that ran."""
        process = self.start(*arguments, **variables)
        self.output = process.communicate(timeout=60)[0]
        return process.returncode, [*dict.fromkeys((self.top / "calls").read_text(encoding="utf-8").split())]


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_only_the_failed_part_is_repeated(checkout):
    checkout.write("faults.fail", "")
    assert checkout.run() == (1, PARTS)
    assert "| faults | FAILED |" in checkout.output and "23 of 24 parts have passed" in checkout.output
    (checkout.top / "faults.fail").unlink()
    assert checkout.run("--status") == (1, [])
    assert checkout.run() == (0, ["faults"])
    assert checkout.run("checks", "image") == (0, ["checks", "image"])
    assert checkout.run("--restart") == (0, PARTS)
    assert checkout.run("checks", "misspelled") == (2, [])


def test_a_change_of_the_product_outdates_the_results_and_a_change_of_the_manual_does_not(checkout):
    assert checkout.run() == (0, PARTS)
    checkout.write("docs/page.md", "changed")
    assert checkout.run() == (0, [])
    checkout.write("src/lane.cpp", "changed")
    assert checkout.run("--status") == (1, [])
    assert "| checks | passed (outdated) |" in checkout.output
    assert checkout.run() == (1, [part for part in PARTS if part not in ("git", "readme")])
    assert "| git | not run: needs a commit of your changes |" in checkout.output
    checkout.commit()
    assert checkout.run() == (0, ["git", "readme"])


def test_a_part_that_may_have_left_out_tests_does_not_count_as_passed(checkout):
    assert checkout.run() == (0, PARTS)
    assert checkout.run("fuzz", PYTEST_ADDOPTS="-k rule") == (1, ["fuzz"])
    assert "| fuzz | passed with PYTEST_ADDOPTS |" in checkout.output
    assert checkout.run() == (0, ["fuzz"])


def test_a_failed_part_gets_the_same_sample_again_until_a_restart(checkout):
    def seeds():
        return [line for line in (checkout.top / "seeds").read_text(encoding="ascii").splitlines() if line.startswith("faults ")]

    checkout.write("faults.fail", "")
    checkout.run(SEED="7")
    assert checkout.run(SEED="8") == (2, []) and "--restart" in checkout.output
    checkout.run()
    checkout.run("--restart", SEED="9")
    assert seeds() == ["faults 7", "faults 7", "faults 9"] and "with SEED=9." in checkout.output


def test_test_run_accepts_the_arguments_of_every_part(checkout):
    assert checkout.run() == (0, PARTS)
    calls = (checkout.top / "arguments").read_text(encoding="ascii").splitlines()
    assert len(calls) > 15
    for arguments in calls:
        subprocess.run(["bash", build.SOURCE / "test/run", "--list", *arguments.split()], check=True)


def test_an_interruption_stops_the_running_part_and_the_next_call_starts_with_it(checkout):
    checkout.write("valgrind.hang", "")
    process = checkout.start()
    wait_until((checkout.top / "pid").exists)
    process.terminate()
    process.communicate(timeout=30)
    assert process.returncode == 130
    wait_until(lambda: not processes.alive(int((checkout.top / "pid").read_text(encoding="ascii"))))
    (checkout.top / "valgrind.hang").unlink()
    assert checkout.run() == (0, PARTS[2:])


def test_a_part_that_cannot_run_here_is_named_and_does_not_count_as_passed(checkout):
    checkout.write("bin/id", "#!/bin/sh\necho 1000\n")
    checkout.write("checks.skip", "")
    assert checkout.run() == (1, PARTS[:-5])
    assert "| image | not run: needs root |" in checkout.output
    assert "| checks | not run: all tests of a suite were skipped |" in checkout.output
