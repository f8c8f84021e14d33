"""Containers of the images. IMAGE_RELEASES chooses among the Debian releases and "alpine".

POSTGRES_IMAGE_SCRIPTS may name a checkout of docker-library/postgres, whose entry point then replaces the stand-in's.
"""

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import psycopg
import pytest

from harness import images, processes
from harness.waiting import wait_until


class Container:
    """Runs the image's entry point. It shares this machine's network, process IDs and /dev/shm."""

    def __init__(self, image, directory):
        self.image, self.directory = image, directory
        self.name = images.buildah("from", "--pull-never", image)
        self.root = Path(images.buildah("mount", self.name))
        self.process = self.config_file = None
        scripts = os.environ.get("POSTGRES_IMAGE_SCRIPTS")
        shutil.copy(Path(scripts, "docker-entrypoint.sh") if scripts else Path(__file__).parent / "base/entrypoint",
                    self.root / "usr/local/bin/docker-entrypoint.sh")

    def reset(self):
        """New volumes. The container itself is reused, because the vfs driver copies the whole image for each one."""
        volumes = Path(tempfile.mkdtemp(dir=self.directory))
        self.data, self.init, self.secrets = (volumes / name for name in ("data", "init", "secrets"))
        self.volumes = {"/var/lib/postgresql/data": self.data, "/docker-entrypoint-initdb.d": self.init,
                        "/run/secrets": self.secrets}
        for volume in self.volumes.values():
            volume.mkdir()
        self.log = volumes / "output.log"
        self.port = processes.free_port()
        return self

    def launch(self, *command, user="root", **environment):
        configuration = images.configuration(self.image)
        environment = {"POSTGRES_PASSWORD": "example", "PGPORT": self.port, **environment}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [*images.BUILDAH, "run", "--isolation=chroot", f"--user={user}",
                 *(f"--volume={source}:{target}" for target, source in self.volumes.items()),
                 *(f"--env={name}={value}" for name, value in environment.items()),
                 self.name, "--", *configuration["Entrypoint"], *(command or configuration["Cmd"])],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def run(self, *command, **options):
        """The exit status of a command that ends without a signal."""
        self.launch(*command, **options)
        return self.process.wait(120)

    def start(self, *command, **options):
        self.launch(*command, **options)
        wait_until(self._accepts, 180, "the server accepts connections")
        self.config_file = Path(self.execute("SHOW config_file"))

    def _accepts(self):
        assert self.process.poll() is None, self.log.read_text()
        try:
            return self.execute("SELECT true")
        except psycopg.OperationalError:
            return False

    def execute(self, statement):
        """The first value of the result, if any."""
        with psycopg.connect(host="127.0.0.1", port=self.port, user="postgres", password="example", autocommit=True) as session:
            cursor = session.execute(statement)
            return cursor.fetchone()[0] if cursor.description else None

    def postmaster(self):
        return int((self.data / "postmaster.pid").read_text().split()[0])

    def stop(self):
        if self.process and self.process.poll() is None:
            if (self.data / "postmaster.pid").exists():
                os.kill(self.postmaster(), signal.SIGINT)
            else:
                self.process.terminate()
            self.process.wait(60)
        if self.config_file and self.config_file.is_relative_to("/dev/shm"):
            shutil.rmtree(self.config_file.parent, ignore_errors=True)

    def remove(self):
        self.stop()
        images.buildah("rm", self.name)


@pytest.fixture(scope="session", params=os.environ.get("IMAGE_RELEASES", " ".join(images.BASES)).split())
def release(request):
    if os.geteuid() != 0:
        pytest.exit("the part image makes root directories: run it as root")
    images.STORE.mkdir(exist_ok=True)
    return images.BASES[request.param]


@pytest.fixture(scope="session")
def session_container(release, workdir):
    container = Container(images.target("server", release), workdir)
    yield container
    container.remove()


@pytest.fixture
def container(session_container):
    """A container of the server image, not started yet."""
    yield session_container.reset()
    session_container.stop()


@pytest.fixture
def operand(release, workdir):
    """A container of the base image, with the image volume where CloudNativePG mounts it."""
    if release.major < 18 or not isinstance(release, images.Debian):
        pytest.skip("image volumes need PostgreSQL 18 on Debian")
    volume = images.buildah("from", "--pull-never", images.target("cloudnative-pg", release))
    container = Container(release.build(), workdir).reset()
    container.volumes["/extensions/outbox-relay:ro"] = Path(images.buildah("mount", volume))
    yield container
    container.remove()
    images.buildah("rm", volume)
