"""The command `outbox-relay`. Each subcommand is a module with a function run(), which is imported only when it is used."""

import io
import os
import sys
from argparse import Namespace
from collections.abc import Sequence
from importlib import import_module
from importlib.util import find_spec

from outbox_relay import sql_edition
from outbox_relay.cli.arguments import make_parser
from outbox_relay.cli.exits import Exit, Failure
from outbox_relay.cli.output import warn

__all__ = ["main", "make_parser"]


def check_installed(command: str) -> None:
    extra = "console" if command == "console" else "cli"
    modules = {"console": ["flask", "flask_wtf", "waitress"], "config": ["yaml"]}.get(command, [])
    if missing := [name for name in ("psycopg", *modules) if find_spec(name) is None]:
        raise Failure(f"this command needs the modules {', '.join(missing)}",
                      f"Install this package again with its extra. In a checkout: pip install './python[{extra}]'")


def run(options: Namespace) -> Exit:
    if options.command == "sql-edition":
        sys.stdout.write(sql_edition.script())
        return Exit.OK
    check_installed(options.command)
    return Exit(import_module(f"{__name__}.{options.module}").run(options))


def main(arguments: Sequence[str] | None = None) -> int:
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        code = run(make_parser().parse_args(arguments))
        sys.stdout.flush()
        return code
    except Failure as failure:
        warn(*failure.args)
        return failure.code
    except KeyboardInterrupt:
        discard_output()
        return Exit.INTERRUPTED
    except BrokenPipeError:
        discard_output()
        return Exit.CLOSED_PIPE
    except OSError as error:
        discard_output()
        warn(f"cannot write the output: {error.strerror}")
        return Exit.ERROR


def discard_output() -> None:
    """Python flushes once more when it exits, which would fail again, or wait for a reader that has stopped."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
