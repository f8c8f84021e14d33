"""The tests here run Django in other processes, in virtual environments that have python/ installed from its wheel."""

import os
import shutil
import sys
import tempfile
from pathlib import Path

import pytest

from harness import build, virtualenvs
from harness.command import Command
from harness.console import PACKAGE
from harness.django_project import DjangoProject, pip

sys.path.insert(0, str(PACKAGE))

collect_ignore = ["project", "tracker", "two_apps"]     # applications. django_suite.py runs the tests of the first

TOOLS = ["celery==5.7.0", "gunicorn==27.0.1", "hatchling==1.33.0", "pyyaml==6.0.3", "uvicorn==0.58.0"]
DRIVERS = {"psycopg2": "psycopg2-binary==2.9.13", "psycopg3": "psycopg[binary,pool]==3.3.11"}
# The oldest supported release and the current one. Django 6 needs a newer Python than Debian 12 has.
RELEASES = {"4.2": (None, ["django==4.2.30", "djangorestframework==3.17.2"]),
            "6.1": ("3.13", ["django==6.1.4", "djangorestframework==3.18.3"])}


def environment(release, driver):
    version, requirements = RELEASES[release]
    return virtualenvs.python_with([*requirements, DRIVERS[driver], *TOOLS], version)


@pytest.fixture(scope="session", params=["4.2", pytest.param("6.1", marks=pytest.mark.long)])
def release(request):
    return request.param


@pytest.fixture
def driver():
    """A test can override it with parametrize."""
    return "psycopg3"


@pytest.fixture
def python(release, driver):
    return environment(release, driver)


@pytest.fixture(scope="session")
def wheel(workdir):
    source = shutil.copytree(build.SOURCE / "python", workdir / "python")
    pip(environment("4.2", "psycopg3"), "wheel", "--wheel-dir", workdir, source)
    (built,) = workdir.glob("*.whl")
    return built


@pytest.fixture
def install(workdir, python):
    """install(requirement): the new directory that pip has installed it into."""
    def install_into_new_directory(requirement):
        target = Path(tempfile.mkdtemp(prefix="packages.", dir=workdir))
        target.chmod(0o755)
        pip(python, "install", "--root-user-action=ignore", "--target", target, requirement)
        return target

    return install_into_new_directory


@pytest.fixture
def command(monkeypatch, capsys, tmp_path):
    """The command line in this process. It reaches no server until command.use(pg)."""
    for variable in [name for name in os.environ if name.startswith("PG")]:
        monkeypatch.delenv(variable)
    monkeypatch.setenv("PGHOST", str(tmp_path))
    monkeypatch.setenv("PGPORT", "1")
    return Command(monkeypatch, capsys)


@pytest.fixture
def resting(start_installed, command):
    """The server of `command`. It runs no workers, so only the test changes its state."""
    pg = start_installed(outbox_relay__databases="none", outbox_relay__webhook_allowed_networks="127.0.0.1", autovacuum="off")
    pg.execute("SELECT outbox.drop_relay('default')")
    return command.use(pg)


@pytest.fixture
def make_project(python, install, wheel):
    """make_project(pg, **variables): the project in ./project."""
    return lambda pg, **variables: DjangoProject(Path(__file__).with_name("project"), pg, python, install(wheel), **variables)
