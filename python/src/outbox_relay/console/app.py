"""Assembles the application: the rules for every request and response, and the pages for errors."""

import ipaddress
import logging
import secrets
from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

import psycopg
import waitress  # type: ignore[import]
from flask import Flask, Response, abort, g, render_template, request
from flask_wtf.csrf import CSRFError, CSRFProtect
from werkzeug.exceptions import HTTPException

from outbox_relay.admin.session import has_sql_edition, version_mismatch
from outbox_relay.console import actions, events, formats, jobs, login, once, pages, scheduled, webhooks
from outbox_relay.console.database import STATEMENT_TIMEOUT, Database, Unreachable
from outbox_relay.console.queries import may_use, read_privileges
from outbox_relay.console.sessions import Sessions

log = logging.getLogger(__name__)

MAX_REQUEST_SIZE = 64 * 1024
# The only script is static/refresh.js. The only frame is the plot, which reloads itself.
POLICY = ("default-src 'none'; script-src 'self'; connect-src 'self'; style-src 'self'; img-src 'self'; frame-src 'self';"
          " form-action 'self'; base-uri 'none'; frame-ancestors {ancestors}")


@dataclass(frozen=True)
class Settings:
    database: str
    host: str = "127.0.0.1"
    port: int = 8080
    allowed_hosts: tuple[str, ...] = ()
    https: bool = False


def is_allowed_host(header: str, names: tuple[str, ...]) -> bool:
    """Another site can point its own name at this address (DNS rebinding). It cannot do that with an IP address."""
    try:
        host = urlsplit(f"//{header}").hostname or ""
        if host not in ("localhost", *(name.lower() for name in names)):
            ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def add_headers(response: Response) -> Response:
    ancestors = "'self'" if request.endpoint == "pages.plot" else "'none'"
    response.headers["Content-Security-Policy"] = POLICY.format(ancestors=ancestors)
    response.headers["X-Content-Type-Options"] = "nosniff"
    response.headers["Referrer-Policy"] = "same-origin"
    if request.endpoint != "static":
        response.headers["Cache-Control"] = "no-store"
    return response


def error_page(status: int, title: str, message: str | None, hint: str | None = None) -> tuple[str, int]:
    return render_template("error.html", title=title, message=message, hint=hint), status


def refuse_outdated_extension() -> tuple[str, int] | None:
    if "connection" in g and (mismatch := version_mismatch(g.connection)):
        return error_page(503, "The versions of the extension differ", f"{mismatch[0].capitalize()}.", mismatch[1])
    return None


def is_source() -> bool:
    """Ends the request's transaction, which has failed."""
    with suppress(psycopg.Error):
        if "connection" in g:
            g.connection.rollback()
            return has_sql_edition(g.connection)
    return False


def explain_database_error(error: psycopg.Error) -> tuple[str, int]:
    errors = psycopg.errors
    message = error.diag.message_primary or str(error)
    if isinstance(error, psycopg.ProgrammingError) and is_source():
        return error_page(503, "This database has the SQL edition", "It only captures events, and has no destinations to show.",
                          "Start the console for the second server, which delivers them. Here, outbox-relay status works.")
    if isinstance(error, errors.InsufficientPrivilege):
        return render_template("forbidden.html", title="Your role lacks a privilege", message=message), 403
    if isinstance(error, (errors.InvalidSchemaName, errors.UndefinedTable, errors.UndefinedFunction, errors.UndefinedColumn)):
        return error_page(503, "This database needs a newer outbox_relay", message,
                          "Run CREATE EXTENSION outbox_relay, or ALTER EXTENSION outbox_relay UPDATE.")
    if isinstance(error, (errors.QueryCanceled, errors.LockNotAvailable)):
        return error_page(504, "The database took too long", message,
                          f"Nothing was changed. A statement may take {STATEMENT_TIMEOUT}: narrow the search, or try again.")
    if isinstance(error, errors.UndefinedObject):
        return error_page(404, "Not found", message, error.diag.message_hint)
    if isinstance(error, (psycopg.DataError, psycopg.NotSupportedError, errors.ObjectNotInPrerequisiteState)):
        return error_page(400, "That is not possible", message, error.diag.message_hint)
    log.error("%s failed with SQLSTATE %s", request.path, error.sqlstate)       # the message can quote a row
    return error_page(500, "The database reported an error", message, error.diag.message_hint)


def create_app(settings: Settings) -> Flask:
    """Raises ValueError for an unsuitable connection string. Sessions are in memory, so serve it from one process."""
    app = Flask(__name__)
    app.config.update(
        SECRET_KEY=secrets.token_bytes(32),
        SESSION_COOKIE_NAME=f"outbox_relay_{settings.port}",     # browsers share cookies among the ports of a host
        SESSION_COOKIE_SAMESITE="Lax",
        SESSION_COOKIE_SECURE=settings.https,
        WTF_CSRF_TIME_LIMIT=None,       # a token lasts as long as its session
        MAX_CONTENT_LENGTH=MAX_REQUEST_SIZE)
    database = Database(settings.database)
    app.jinja_env.filters.update(formats.FILTERS)
    app.jinja_env.globals.update(database_name=database.name, may_use=may_use, seal=once.seal)

    @app.before_request
    def check_host() -> None:
        if not is_allowed_host(request.headers.get("Host", ""), settings.allowed_hosts):
            abort(Response("Unknown host name. Start the console with --allow-host NAME to use it.\n", 400, mimetype="text/plain"))

    CSRFProtect(app)
    app.register_blueprint(login.make_blueprint(database, Sessions()))
    app.before_request(refuse_outdated_extension)       # after the login's hook, which connects
    app.before_request(read_privileges)
    for module in (pages, events, actions, webhooks, jobs, scheduled):
        app.register_blueprint(module.blueprint)
    once.check_routes(app)
    app.after_request(add_headers)
    app.register_error_handler(psycopg.Error, explain_database_error)
    app.register_error_handler(Unreachable, lambda error: error_page(503, "No connection", str(error)))
    app.register_error_handler(CSRFError, lambda _: error_page(
        400, "The form has expired", "Nothing was changed.", "Reload the page that had the form, and submit it again."))
    app.register_error_handler(HTTPException, lambda error: error_page(error.code, error.name, error.description))
    return app


def serve(settings: Settings) -> None:
    app = create_app(settings)
    # This is no error, because the console may be started before its server.
    if not Database(settings.database).is_reachable():
        log.warning("The database server does not accept connections, so nobody can log in yet."
                    " Check the connection string, PGHOST and PGPORT.")
    if settings.host not in ("localhost", "127.0.0.1", "::1") and not settings.https:
        log.warning("Passwords reach %s unencrypted. Outside a private network, use an HTTPS proxy and --https.", settings.host)
    waitress.serve(app, host=settings.host, port=settings.port, threads=8, ident="outbox-relay",
                   max_request_body_size=MAX_REQUEST_SIZE, clear_untrusted_proxy_headers=True)
