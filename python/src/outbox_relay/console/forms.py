"""What the pages with a form share: the database checks the values, and its refusal is shown with the form."""

from collections.abc import Callable

import psycopg
from flask import g, render_template, request
from flask.typing import ResponseReturnValue

from outbox_relay.console.database import prepare_transaction

# The beginnings of the SQLSTATEs that a user's values can cause. A missing privilege and a timeout have pages of their own.
REFUSALS = ("0A", "22", "3F", "42", "54", "55000")


class Invalid(Exception):
    """A field that cannot even be passed to the database."""


def handle_form(template: str, submit: Callable[[], ResponseReturnValue], **context: object) -> ResponseReturnValue:
    if request.method != "POST":
        return render_template(template, **context)
    try:
        return submit()
    except Invalid as error:
        refusal = str(error)
    except psycopg.Error as error:
        is_refusal = isinstance(error, psycopg.DataError) or (error.sqlstate or "").startswith(REFUSALS)
        if not is_refusal or isinstance(error, psycopg.errors.InsufficientPrivilege):
            raise
        refusal = f"{error.diag.message_primary or error}. {error.diag.message_hint or ''}"
        g.connection.rollback()
        prepare_transaction(g.connection)
    return render_template(template, refusal=refusal, **context), 400


def filled(*names: str) -> dict[str, object]:
    """The fields that are not empty."""
    return {name: value for name in names if (value := request.form.get(name, "").strip())}


def patterns() -> dict[str, object]:
    """The option event_types, from a field that separates them by commas."""
    given = [pattern.strip() for pattern in request.form.get("event_types", "").split(",") if pattern.strip()]
    return {"event_types": given} if given else {}
