"""Builds the extension and installs it into a private copy of the server tree.

PostgreSQL finds its files relative to its binaries, so a copy of its directories below another root is a
complete server: `make install` into it takes no rights, and the system's own server never sees it.

The build directory is kept, so the next build compiles only what has changed. The compiler's command lines are those
of a plain `make`, so a later `make install` in the checkout finds its objects in ccache.

    python3 -m harness.build                    builds and prints the path of the pg_config to use
    python3 -m harness.build --copy-source      only updates the copy of the sources in the build directory
    python3 -m harness.build --directory        prints the build directory
    python3 -m harness.build --major-version    prints that of the server
"""

import fcntl
import filecmp
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[2]


def not_source(folder, names):
    """For shutil.copytree(): the names that a build or a test has made."""
    patterns = [".git", "*.o", "*.d", "*.gch", "*.so", "*.bc", "build", "build-*", "results", "outbox_relay_sender",
                "__pycache__", ".*_cache"]
    # Release 1.6 has frozen scripts in that folder, and earlier ones have the script of 1.0 in their top folder.
    if Path(folder).name != "released":
        patterns += ["outbox_relay--*--*.sql", "outbox_relay--1.[1-9].sql", "outbox_relay--[2-9].*.sql"]
    return shutil.ignore_patterns(*patterns)(folder, names)


def system_pg_config():
    """PG_CONFIG, or that of the newest server under Debian's directories, or the first on the path."""
    if os.environ.get("PG_CONFIG"):
        return os.environ["PG_CONFIG"]
    debian = sorted(Path("/usr/lib/postgresql").glob("*/bin/pg_config"), key=lambda path: int(path.parts[4]))
    return str(debian[-1]) if debian else "pg_config"


def ask(pg_config, what):
    return subprocess.run([pg_config, f"--{what}"], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def major_version(pg_config=None):
    return re.search(r"\d+", ask(pg_config or system_pg_config(), "version")).group()


def directory(source=SOURCE):
    """The build directory of this checkout and server. It is outside the checkout, which the servers' user may not read."""
    top = Path(os.environ.get("OUTBOX_BUILD_DIR") or Path(tempfile.gettempdir(), f"outbox_relay-build-{os.geteuid()}")).absolute()
    top.mkdir(mode=0o755, parents=True, exist_ok=True)
    if top.lstat().st_uid != os.geteuid():
        raise SystemExit(f"{top} belongs to another user: set OUTBOX_BUILD_DIR to a directory of your own")
    server = system_pg_config()
    path = top / hashlib.sha256(f"{source} {server} {ask(server, 'version')}".encode()).hexdigest()[:12]
    path.mkdir(mode=0o755, exist_ok=True)
    return path


def mirror(source, target, ignore, copy):
    """Makes target equal to source, except for ignored names. Unchanged files keep their timestamps."""
    target.mkdir(parents=True, exist_ok=True)
    names = {*os.listdir(source), *os.listdir(target)}
    for name in names - ignore(source, names):
        new, old = source / name, target / name
        if new.is_dir() and not new.is_symlink():
            mirror(new, old, ignore, copy)
        elif old.is_dir() and not old.is_symlink():
            shutil.rmtree(old)
        elif not (new.is_file() and old.is_file() and filecmp.cmp(new, old)):
            old.unlink(missing_ok=True)
            if os.path.lexists(new):
                copy(new, old, follow_symlinks=False)


def copy_source(source=SOURCE):
    """Updates the copy of the checkout in the build directory and returns its path."""
    target = directory(source) / "src"
    mirror(source, target, not_source, shutil.copy)
    return target


def copy_server(root, pg_config):
    """Copies the server's directories below root, each at its own path; returns the copy's pg_config."""
    for what in ("bindir", "pkglibdir", "sharedir", "includedir", "includedir-server"):
        source = Path(ask(pg_config, what))
        mirror(source, root / source.relative_to("/"), shutil.ignore_patterns("bitcode", "outbox_*"), shutil.copy2)
    return root / Path(ask(pg_config, "bindir")).relative_to("/") / "pg_config"


def make_command(pg_config, *targets):
    command = ["make", f"-j{os.cpu_count()}", f"PG_CONFIG={pg_config}", *targets]
    if not shutil.which(ask(pg_config, "cc").split()[0]):       # conda's server names a compiler that it does not bring
        command += ["CC=cc", "CXX=c++", "CFLAGS=-O2"]       # ours may not know that compiler's warnings
    return command


def make(source, pg_config, *targets, progress=None):
    """Runs make. progress(done, total) is called for each file that it compiles."""
    command = make_command(pg_config, *targets)
    # With relative paths, all build directories share their entries in ccache.
    env = {**os.environ, "CCACHE_BASEDIR": str(directory().parent)}

    def compilations(*flags):
        with subprocess.Popen([*command, *flags], cwd=source, env=env, stdout=subprocess.PIPE, text=True) as run:
            yield from (line for line in run.stdout if " -c -o " in line)
        if run.returncode != 0:
            raise SystemExit(f"make failed in {source}")

    total = len(list(compilations("--dry-run"))) if progress else 0
    for done, _ in enumerate(compilations(), 1):
        if progress:
            progress(done, total)


@contextmanager
def locked(path):
    """Lets one process at a time build in the directory."""
    with open(path / "lock", "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield path


def installed_once(name, install):
    """A directory beside the builds, which install(directory) fills the first time."""
    path = directory().parent / name
    path.mkdir(exist_ok=True)
    with locked(path):
        if not (path / "installed").exists():
            install(path)
            (path / "installed").touch()
    return path


def build(*variables, source=SOURCE, progress=None):
    """Copies sources and server into the build directory, builds and installs there; returns the path of pg_config.

    variables: for make, such as "WITH=http".
    """
    with locked(directory(source)) as below:
        pg_config = copy_server(below / "root", system_pg_config())
        # A copy of conda's server still looks in the original directories.
        root = ask(pg_config, "pkglibdir").removesuffix(ask(system_pg_config(), "pkglibdir"))
        # Servers may be starting from this tree, and cannot read a file while it is replaced. -C skips unchanged files.
        make(copy_source(source), system_pg_config(), "install", "INSTALL=install -C", f"DESTDIR={root}", *variables,
             progress=progress)
    return pg_config


def show_progress(done, total):
    if done == 1 or done % 10 == 0:
        print(f"Compiling the extension: {done} of {total}", file=sys.stderr)


if __name__ == "__main__":
    print({"": lambda: build(progress=show_progress), "--copy-source": copy_source, "--directory": directory,
           "--major-version": major_version}["".join(sys.argv[1:])]())
