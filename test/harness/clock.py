"""Moves the wall clock of a server, from its next start on. Its steady clock, and its senders, keep the real time."""

import mmap
import struct
import subprocess
import time
from pathlib import Path

from harness.postgres import Postgres


class Clock:
    def __init__(self, pg: Postgres) -> None:
        library, path = pg.directory / "clock_offset.so", pg.directory / "offset"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("clock_offset.c")], check=True)
        path.write_bytes(struct.pack("l", 0))
        with path.open("r+b") as file:
            self._offset = memoryview(mmap.mmap(file.fileno(), 0)).cast("l")
        pg.environment |= {"LD_PRELOAD": str(library), "CLOCK_OFFSET": str(path)}

    def set(self, seconds_from_real_time: int) -> None:
        self._offset[0] = seconds_from_real_time

    def advance(self, seconds: int) -> None:
        self._offset[0] += seconds

    def now(self) -> float:
        return time.time() + self._offset[0]
