"""Builds container/Dockerfile with buildah, without an engine or a registry. Layers are kept for the next run."""

import json
import subprocess
import tempfile
from pathlib import Path

from harness import build

MAJORS = {"bookworm": 15, "trixie": 17, "forky": 18, "alpine": int(build.major_version())}
MUSL = build.directory().parent / f"musl-{MAJORS['alpine']}"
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


def _mounts(release):
    return [f"--volume={MUSL}:{MUSL}"] if release == "alpine" else []


def _alpine_base():
    subprocess.run([build.SOURCE / "test/install-packages", "musl"], check=True)
    subprocess.run([build.SOURCE / "test/build-musl-server", MUSL, str(MAJORS["alpine"])], check=True)
    return _build("base:alpine", build.SOURCE / "test/image/alpine", f"--build-arg=BARE={_bare('bookworm')}",
                  f"--build-arg=MAJOR={MAJORS['alpine']}", f"--build-arg=MUSL={MUSL}", *_mounts("alpine"))


def base(release):
    """The stand-in for the official image."""
    if release == "alpine":
        return _alpine_base()
    return _build(f"base:{release}", build.SOURCE / "test/image/base",
                  f"--build-arg=BARE={_bare(release)}", f"--build-arg=MAJOR={MAJORS[release]}")


def target(name, release):
    return _build(f"{name}:{release}", build.SOURCE, f"--file={build.SOURCE / 'container/Dockerfile'}",
                  f"--target={name}", f"--build-arg=BASE={base(release)}", *_mounts(release))


def configuration(image):
    return json.loads(buildah("inspect", "--type=image", image))["OCIv1"]["config"]
