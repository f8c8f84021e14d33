"""`outbox-relay tail`."""

import select
import signal
import sys
import time
from argparse import Namespace
from typing import NoReturn

from outbox_relay.admin.session import Row, has_sql_edition
from outbox_relay.cli.database import Server
from outbox_relay.cli.json_text import Verbatim
from outbox_relay.cli.log_reader import LogReader
from outbox_relay.cli.output import cell, print_json, warn
from outbox_relay.cli.source_reader import SourceReader

POLL_SECONDS = 0.25
SOURCE_POLL_SECONDS = 0.05      # a puller deletes an event soon after its delivery
COLUMNS = ("created_at", "event_id", "event_type", "entity_id", "initiator_id", "payload")


def print_event(event: Row, as_json: bool) -> None:
    event = event | {column: Verbatim(event[column] or "null") for column in ("headers", "payload")}
    if as_json:
        print_json(event)
    else:
        print("  ".join(cell(event[column]) for column in COLUMNS))


def check_reader() -> None:
    """Without this, `outbox-relay tail | head -1` would end only at the next event. Windows has no poll()."""
    if hasattr(select, "poll"):
        output = select.poll()
        output.register(sys.stdout, 0)
        if any(flags & (select.POLLERR | select.POLLHUP) for _, flags in output.poll(0)):
            raise BrokenPipeError


def run(options: Namespace) -> NoReturn:
    with Server(options).connect(accepts_sql_edition=True) as connection:
        is_source = has_sql_edition(connection)
        reader: SourceReader | LogReader = (
            SourceReader(connection, options.types) if is_source else LogReader(connection, options.types))
        # There is nothing to undo, and an exception in the middle of a query can make the driver print errors.
        if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
            signal.signal(signal.SIGINT, signal.SIG_DFL)
        warn("waiting for events; Ctrl-C stops")
        if is_source:
            warn("a puller can delete an event before it is shown here; a message then counts such events",
                 "To see every event, run this command on the second server.")
        while True:
            for event in reader.new_events():
                print_event(event, options.json)
                sys.stdout.flush()
            time.sleep(SOURCE_POLL_SECONDS if is_source else POLL_SECONDS)
            check_reader()
