"""Virtual environments with packages from PyPI, which are installed once into the build directory."""

import hashlib
import shutil
import subprocess
import sys

from harness import build


def interpreter(version=None):
    """The Python that runs the tests, or the given version from conda-forge."""
    if version is None:
        return sys.executable
    directory = build.directory().parent / f"conda-python-{version}"
    directory.mkdir(exist_ok=True)
    with build.locked(directory):
        if not (directory / "installed").exists():
            assert shutil.which("micromamba"), f"Python {version} needs micromamba"
            shutil.rmtree(directory / "prefix", ignore_errors=True)
            subprocess.run(["micromamba", "create", "-qy", "-p", directory / "prefix", "-c", "conda-forge", f"python={version}"],
                           check=True)
            (directory / "installed").touch()
    return directory / "prefix" / "bin" / "python"


def python_with(requirements, version=None):
    """The interpreter of an environment that has only these requirements. Tests must not install into it."""
    base = interpreter(version)
    key = hashlib.sha256(repr((version or sys.version, sorted(requirements))).encode()).hexdigest()[:12]
    directory = build.directory().parent / f"venv-{key}"
    directory.mkdir(exist_ok=True)
    python = directory / "bin" / "python"
    with build.locked(directory):
        if not (directory / "installed").exists():
            subprocess.run([base, "-m", "venv", directory], check=True)
            subprocess.run([python, "-m", "pip", "install", "--quiet", *requirements], check=True)
            (directory / "installed").touch()
    return python
