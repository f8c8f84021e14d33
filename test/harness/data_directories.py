"""Copies of a data directory. A test changes a few dozen of its 900 files, so a used copy is reset instead of removed."""

import os
import shutil
import stat

from harness import processes


class DataCopies:
    def __init__(self, original):
        self._original = original
        self._used = original.with_name("used_data")

    def take(self, target):
        try:
            self._used.rename(target)
        except OSError:     # there is none, or it is on another file system
            target.mkdir()
        missing = _prune(str(self._original), str(target), ".")
        if missing:
            processes.run(["cp", "-a", "--sparse=always", "--parents", *missing, str(target)], timeout=120, cwd=self._original)

    def give_back(self, copy):
        """Its server must have ended. The directory stays where it is if it cannot be reused."""
        try:
            copy.rename(self._used)
        except OSError:
            pass


def _signature(entry):
    """A write changes the time, and the copy of a file gets the time of its original."""
    status = entry.stat(follow_symlinks=False)
    return "directory" if stat.S_ISDIR(status.st_mode) else (status.st_mode, status.st_uid, status.st_size, status.st_mtime_ns)


def _prune(original, copy, folder):
    """Removes from a folder of the copy what differs from the original. Returns the paths that are then missing."""
    shutil.copymode(f"{original}/{folder}", f"{copy}/{folder}")
    processes.own(f"{copy}/{folder}")
    wanted = {entry.name: _signature(entry) for entry in os.scandir(f"{original}/{folder}")}
    missing = []
    for entry in list(os.scandir(f"{copy}/{folder}")):
        is_directory = entry.is_dir(follow_symlinks=False)
        if _signature(entry) != wanted.get(entry.name):
            (shutil.rmtree if is_directory else os.unlink)(entry.path)
            continue
        del wanted[entry.name]
        if is_directory:
            missing += _prune(original, copy, f"{folder}/{entry.name}")
    return missing + [f"{folder}/{name}" for name in wanted]
