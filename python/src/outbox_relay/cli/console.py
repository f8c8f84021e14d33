"""`outbox-relay console`."""

import logging
from argparse import Namespace

from outbox_relay.cli.exits import Exit, Failure
from outbox_relay.cli.output import printable
from outbox_relay.console import Settings, serve


class PrintableLog(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        return "\n  ".join(map(printable, super().format(record).split("\n")))


def run(options: Namespace) -> Exit:
    handler = logging.StreamHandler()
    handler.setFormatter(PrintableLog("%(asctime)s %(levelname)s %(message)s"))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    try:
        serve(Settings(options.database, options.host, options.port, tuple(options.allow_host), options.https))
    except (OSError, ValueError) as error:
        raise Failure(f"cannot start the console: {error}") from None
    return Exit.OK
