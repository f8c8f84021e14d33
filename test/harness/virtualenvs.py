"""Virtual environments with packages from PyPI, and programs from other registries. Each is installed once, beside the builds."""

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

from harness import build


def conda_programs(package: str, version: str) -> Path:
    """The directory with the programs of a package from conda-forge."""
    def install(directory):
        assert shutil.which("micromamba"), f"{package} {version} needs micromamba"
        shutil.rmtree(directory / "prefix", ignore_errors=True)
        subprocess.run(["micromamba", "create", "-qy", "-p", directory / "prefix", "-c", "conda-forge", f"{package}={version}"],
                       check=True)

    return build.installed_once(f"conda-{package}-{version}", install) / "prefix/bin"


def go_program(package: str, version: str, tags: str = "") -> Path:
    """A program from the Go module proxy. Debian's Go is too old to build it."""
    def install(directory):
        subprocess.run([conda_programs("go-nocgo", "1.26") / "go", "install", f"-tags={tags}", f"{package}@{version}"], check=True,
                       env=os.environ | {"GOBIN": str(directory), "CGO_ENABLED": "0"})

    name = package.rpartition("/")[2]
    return build.installed_once(f"{name}-{version}", install) / name


def interpreter(version=None):
    """The Python that runs the tests, or the given version from conda-forge."""
    return sys.executable if version is None else conda_programs("python", version) / "python"


def python_with(requirements, version=None):
    """The interpreter of an environment that has only these requirements. Tests must not install into it."""
    def install(directory):
        subprocess.run([interpreter(version), "-m", "venv", directory], check=True)
        subprocess.run([directory / "bin/python", "-m", "pip", "install", "--quiet", *requirements], check=True)

    key = hashlib.sha256(repr((version or sys.version, sorted(requirements))).encode()).hexdigest()[:12]
    return build.installed_once(f"venv-{key}", install) / "bin/python"
