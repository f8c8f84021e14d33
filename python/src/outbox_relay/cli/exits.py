"""How a command ends."""

from enum import IntEnum


class Exit(IntEnum):
    OK = 0
    ERROR = 1
    USAGE = 2
    NO_CONNECTION = 3
    DEGRADED = 4
    FAILING = 5
    DIFFERENT = 6
    ACTION_NEEDED = 7
    # A shell reports these for SIGINT and SIGPIPE.
    INTERRUPTED = 130
    CLOSED_PIPE = 141


class Failure(Exception):
    """Its arguments are lines for the user: a message, and then details and hints."""

    def __init__(self, *lines: str, code: Exit = Exit.ERROR) -> None:
        super().__init__(*lines)
        self.code = code
