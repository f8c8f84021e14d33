"""Counts the instructions of a server's processes."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import processes
from harness.postgres import Postgres


@contextmanager
def counted_server(directory: Path, programs: Path, settings: dict[str, str]) -> Iterator[Postgres]:
    """A running server of these programs, whose processes run under Cachegrind."""
    pg = Postgres(directory, programs / "pg_config", settings)
    pg.wrapper = ["valgrind", "--quiet", "--tool=cachegrind", "--cache-sim=no",
                  f"--cachegrind-out-file={pg.directory}/cachegrind.%p"]
    try:
        yield pg.create().start()
    finally:
        pg.remove()


def instructions_of(pg: Postgres, pid: int) -> int:
    """Waits for the process to exit, and returns its count."""
    processes.wait_ended([pid], 120)
    lines = (pg.directory / f"cachegrind.{pid}").read_text(encoding="utf-8").splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("summary:"))
