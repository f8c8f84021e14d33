"""The command `outbox-relay`."""

import argparse
import logging
import sys
from collections.abc import Sequence
from importlib.util import find_spec

from outbox_relay import sql_edition

CONSOLE_MODULES = ("flask", "flask_wtf", "psycopg", "waitress")


def port_number(text: str) -> int:
    if not text.isdecimal() or int(text) > 65535:
        raise argparse.ArgumentTypeError("use a number from 0 to 65535")
    return int(text)


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="outbox-relay", description="Tools for the PostgreSQL extension outbox_relay.")
    commands = parser.add_subparsers(dest="command", required=True)
    summary = "serve web pages to watch and repair destinations, and to look at events"
    console = commands.add_parser("console", help=summary, description=f"{summary.capitalize()}. Log in with a database role.")
    console.add_argument("database", help="a connection string without user and password, such as 'host=localhost dbname=app'")
    console.add_argument("--host", default="127.0.0.1", help="the address to listen on (default: %(default)s)")
    console.add_argument("--port", type=port_number, default=8080, help="the port to listen on (default: %(default)s)")
    console.add_argument("--allow-host", action="append", default=[], metavar="NAME",
                         help="a host name that browsers may use, besides localhost and IP addresses; can be repeated")
    console.add_argument("--https", action="store_true", help="a proxy in front provides HTTPS, so restrict the cookie to it")
    summary = "print the script that installs outbox.track() and outbox.emit() on a server without the extension"
    commands.add_parser("sql-edition", help=summary, description=f"{summary.capitalize()}. Run it as the database's owner.")
    return parser


def run_console(options: argparse.Namespace) -> int:
    if missing := [name for name in CONSOLE_MODULES if find_spec(name) is None]:
        print(f"outbox-relay: the console needs the modules {', '.join(missing)}.\n"
              "Install this package again with its extra. In a checkout: pip install './python[console]'", file=sys.stderr)
        return 1

    from outbox_relay.console import Settings, serve

    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    try:
        serve(Settings(options.database, options.host, options.port, tuple(options.allow_host), options.https))
    except (OSError, ValueError) as error:
        print(f"outbox-relay: cannot start the console: {error}", file=sys.stderr)
        return 1
    return 0


def main(arguments: Sequence[str] | None = None) -> int:
    options = make_parser().parse_args(arguments)
    if options.command == "console":
        return run_console(options)
    sys.stdout.write(sql_edition.script())
    return 0


if __name__ == "__main__":
    sys.exit(main())
