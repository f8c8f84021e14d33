"""Prints PostgreSQL's warnings and notices during `migrate`. Django discards them.

They are not limited to this package's operations: a RemoveField or a RunSQL can affect a rule too.
"""

import sys
import textwrap
from contextlib import ExitStack
from typing import TextIO

from django.db import connections

from outbox_relay.django import driver, recording

_printing: dict[str, ExitStack] = {}     # by database alias


def start_printing(using: str, verbosity: int, stdout: TextIO | None = None, **_: object) -> None:
    def show(notice: str) -> None:
        # The cursor stands after "Applying ...".
        (stdout or sys.stdout).write("\n" + textwrap.indent(notice, "    "))

    _stop_printing(using)   # the signal comes once per app, and a failed run sends no post_migrate
    connection = connections[using]
    if connection.vendor == "postgresql" and verbosity > 0:
        connection.ensure_connection()
        _printing[using] = ExitStack()
        _printing[using].enter_context(driver.forwarding_notices(connection, show))


def finish_printing(using: str, **_: object) -> None:
    """The SQL edition warns only writers of a column that it leaves out, and Django would discard those warnings."""
    if using in _printing:
        recording.call_sql_edition(connections[using], "warn_of_rules")
    _stop_printing(using)


def _stop_printing(using: str) -> None:
    if using in _printing:
        _printing.pop(using).close()
