"""Builds container/Dockerfile with buildah, without an engine or a registry. Layers are kept for the next run."""

import json
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

from harness import build

STORE = build.directory() / "images"
BUILDAH = ["buildah", "--storage-driver=vfs", f"--root={STORE / 'root'}", f"--runroot={STORE / 'run'}"]


def buildah(*arguments):
    done = subprocess.run([*BUILDAH, *map(str, arguments)], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=3600)
    assert done.returncode == 0, f"buildah {arguments[0]} failed:\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    return done.stdout.strip()


def _build(tag, context, *options):
    buildah("build", "--isolation=chroot", "--pull-never", "--layers", "--force-rm", f"--tag={tag}", *options, context)
    return tag


def _bare(release):
    tag = f"bare:{release}"
    if f"/{tag}\n" not in buildah("images", "--format={{.Name}}:{{.Tag}}") + "\n":
        with tempfile.TemporaryDirectory(dir=STORE) as root:
            Path(root).chmod(0o755)
            subprocess.run([build.SOURCE / "test/make-root", release, root], check=True, timeout=1800)
            container = buildah("from", "scratch")
            buildah("add", container, root, "/")
            buildah("commit", "--rm", container, tag)
    return tag


class Debian(NamedTuple):
    """A stand-in for one of the official images."""
    name: str
    major: int

    has_build_tools = False
    has_python = True
    mounts = ()         # for builds
    list_libraries = "ldd"
    not_listable = frozenset()

    @property
    def libdir(self):
        return f"usr/lib/postgresql/{self.major}/lib"

    def build(self):
        return _build(f"base:{self.name}", build.SOURCE / "test/image/base",
                      f"--build-arg=BARE={_bare(self.name)}", f"--build-arg=MAJOR={self.major}")


class Alpine:
    name, major = "alpine", int(build.major_version())
    server = build.directory().parent / f"musl-{major}"
    has_build_tools = True      # because its apk installs only libraries
    has_python = False
    mounts = (f"--volume={server}:{server}",)
    list_libraries = "/lib/ld-musl-*.so.1 --list"
    not_listable = frozenset({"outbox_relay.so"})       # musl also looks for the symbols that it takes from the server
    libdir = "usr/local/lib/postgresql"

    def build(self):
        subprocess.run([build.SOURCE / "test/install-packages", "musl"], check=True)
        subprocess.run([build.SOURCE / "test/build-musl-server", self.server, str(self.major)], check=True)
        return _build("base:alpine", build.SOURCE / "test/image/alpine", f"--build-arg=BARE={_bare('bookworm')}",
                      f"--build-arg=MAJOR={self.major}", f"--build-arg=MUSL={self.server}", *self.mounts)


BASES = {base.name: base for base in (Debian("bookworm", 15), Debian("trixie", 17), Debian("forky", 18), Alpine())}


def target(name, base):
    return _build(f"{name}:{base.name}", build.SOURCE, f"--file={build.SOURCE / 'container/Dockerfile'}",
                  f"--target={name}", f"--build-arg=BASE={base.build()}", *base.mounts)


def configuration(image):
    return json.loads(buildah("inspect", "--type=image", image))["OCIv1"]["config"]
