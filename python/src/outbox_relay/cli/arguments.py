"""The subcommands and their options. It imports no optional dependency, so that --help always works."""

from argparse import ArgumentParser, ArgumentTypeError
from importlib import metadata
from typing import Any, NoReturn

from outbox_relay.cli.exits import Exit, Failure

# Those of outbox.destinations. A misspelled state would otherwise select nothing, and look like a success.
STATES = ("active", "backing off", "blocked", "connecting", "disabled", "draining", "failing", "holding", "idle", "paused",
          "probing", "relaying", "starting", "stopped", "stopping", "throttled", "unconfigured", "unused", "waiting for consumer",
          "waiting for lease", "waiting for queue")


class Parser(ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise Failure(message, f"See {self.prog} --help.", code=Exit.USAGE)


def version() -> str:
    try:
        return metadata.version("outbox_relay")
    except metadata.PackageNotFoundError:
        return "(not installed)"


def port_number(text: str) -> int:
    if not text.isdecimal() or int(text) > 65535:
        raise ArgumentTypeError("use a number from 0 to 65535")
    return int(text)


def seconds(text: str) -> float:
    if not 0.001 <= (number := float(text.removesuffix("s"))) <= 86400:
        raise ArgumentTypeError("use a number of seconds from 0.001 to 86400")
    return number


def add_command(commands: Any, name: str, summary: str, add_help: bool = True) -> ArgumentParser:
    parser: ArgumentParser = commands.add_parser(name, help=summary, description=f"{summary[0].upper()}{summary[1:]}.",
                                                 add_help=add_help)
    return parser


def add_client(commands: Any, name: str, summary: str, module: str | None = None) -> ArgumentParser:
    """Adds a command that connects. As in psql, -h is the host."""
    parser = add_command(commands, name, summary, add_help=False)
    parser.set_defaults(module=module or name)
    parser.add_argument("-?", "--help", action="help", help="show this help message and exit")
    parser.add_argument("--json", action="store_true", help="print JSON")
    group = parser.add_argument_group("connection", "The defaults are those of psql, such as PGHOST, PGSERVICE and ~/.pgpass.")
    group.add_argument("-d", "--dbname", default="", help="a database name, connection string or URL")
    group.add_argument("-h", "--host", help="the server's host or socket directory")
    group.add_argument("-p", "--port", help="the server's port")
    group.add_argument("-U", "--username", help="the role")
    group.add_argument("-w", "--no-password", action="store_true", help="never prompt for a password")
    return parser


def add_lock_timeout(parser: ArgumentParser) -> None:
    parser.add_argument("--lock-timeout", type=seconds, default=5, metavar="SECONDS",
                        help="how long to wait for each lock (default: %(default)s)")


def add_reading(commands: Any) -> None:
    add_client(commands, "status", "show the problems and the destinations; exit with 4 if degraded, and 5 if failing")
    tail = add_client(commands, "tail", "print events as they commit, without consuming them")
    tail.add_argument("types", nargs="*", metavar="TYPE", help="an event type, in which * matches any text (default: all)")
    trace = add_client(commands, "trace", "show what happened to an event, or to the latest events of a row")
    trace.add_argument("key", metavar="ID", help="an event ID, or the key of a row or entity")
    subject = trace.add_mutually_exclusive_group()
    subject.add_argument("--table", help="the tracked table that has the row")
    subject.add_argument("--entity", metavar="TYPE", help="the type of the entity")


def add_config(commands: Any) -> None:
    config = add_command(commands, "config", "export, plan or apply the destinations and schemas, as a superuser")
    steps = config.add_subparsers(dest="step", required=True)
    export = add_client(steps, "export", "print the configuration as YAML", "config")
    export.add_argument("--secrets", action="store_true", help="include URLs, headers and secrets")
    plan = add_client(steps, "plan", "show what a file would change", "config")
    plan.add_argument("--exit-code", action="store_true", help="exit with 6 if there are changes")
    plan.set_defaults(remember=None)
    apply = add_client(steps, "apply", "make the database match a file", "config")
    apply.add_argument("--remember", metavar="PATH", help="keep the file's names there, and drop those that it has lost since")
    for step in (plan, apply):
        step.add_argument("file", help="YAML or JSON, with ${NAME} for an environment variable; - is the standard input")
        step.add_argument("--prune", action="store_true", help="drop what the file's sections lack, with its undelivered events")
        add_lock_timeout(step)


def add_repairs(commands: Any) -> None:
    pause = add_client(commands, "pause", "pause destinations", "repair")
    resume = add_client(commands, "resume", "resume destinations, and make failing webhooks retry now", "repair")
    resend = add_client(commands, "resend", "resend the dead letters of destinations", "repair")
    for parser in (pause, resume, resend):
        parser.add_argument("patterns", nargs="*", metavar="NAME", help="a destination's name, in which * matches any text")
        parser.add_argument("--kind", choices=("relay", "webhook", "inbox", "pull"), help="only destinations of this kind")
        parser.add_argument("--state", choices=STATES, metavar="STATE", action="append",
                            help="only those in this state, such as failing or disabled; can be repeated")
        parser.set_defaults(reason=None)
    pause.add_argument("--reason", help="a note that the status shows")
    resume.add_argument("--include-manual", action="store_true", help="let a pattern or state also end manual pauses")


def add_upgrade(commands: Any) -> None:
    upgrade = add_client(commands, "upgrade", "update the extension to the version that the server has installed")
    upgrade.add_argument("--all", action="store_true", help="in every database that has it")
    mode = upgrade.add_mutually_exclusive_group()
    mode.add_argument("--check", action="store_true",
                      help="change nothing, but list what you must do for the new version; exit with 7 if there is anything")
    mode.add_argument("--yes", action="store_true", help="update although that list is not empty")
    add_lock_timeout(upgrade)


def add_console(commands: Any) -> None:
    console = add_command(commands, "console", "serve web pages to watch and repair destinations, and to look at events")
    console.set_defaults(module="console")
    console.add_argument("database", nargs="?", default="",
                         help="a name, or a connection string without user and password (default: PGDATABASE, PGHOST and so on)")
    console.add_argument("--host", default="127.0.0.1", help="the address to listen on (default: %(default)s)")
    console.add_argument("--port", type=port_number, default=8080, help="the port to listen on (default: %(default)s)")
    console.add_argument("--allow-host", action="append", default=[], metavar="NAME",
                         help="a host name that browsers may use, besides localhost and IP addresses; can be repeated")
    console.add_argument("--https", action="store_true", help="a proxy in front provides HTTPS, so restrict the cookie to it")


def make_parser() -> ArgumentParser:
    parser = Parser(prog="outbox-relay", description="Tools for the PostgreSQL extension outbox_relay.",
                    epilog="Options follow the command, as in: outbox-relay status -d app")
    parser.add_argument("--version", action="version", version=f"%(prog)s {version()}")
    commands = parser.add_subparsers(dest="command", required=True)
    add_reading(commands)
    add_config(commands)
    add_repairs(commands)
    add_upgrade(commands)
    add_console(commands)
    add_command(commands, "sql-edition",
                "print the script with which a database's owner installs outbox.track() and outbox.emit() without the extension")
    return parser
