"""Logging in and out, and the connection of each request.

Every request connects again. A changed password or a dropped role therefore takes effect immediately, and an idle
session holds no connection.
"""

import re

from flask import Blueprint, abort, flash, g, redirect, render_template, request, session, url_for
from flask.typing import ResponseReturnValue

from outbox_relay.console.database import Credentials, Database, Refused, Unreachable
from outbox_relay.console.sessions import Sessions
from outbox_relay.console.throttle import Throttle, TooManyFailures

LOCAL_PATH = re.compile(r"/[a-z/-]*(\?[!-~]*)?")


def local_target(path: str) -> str:
    """Where to go after the login. A link must not be able to choose another site."""
    return path if LOCAL_PATH.fullmatch(path) and not path.startswith("//") else url_for("pages.overview")


def make_blueprint(database: Database, sessions: Sessions) -> Blueprint:
    blueprint = Blueprint("login", __name__)
    throttle = Throttle()

    def end_session() -> None:
        sessions.end(session.get("token", ""))
        session.clear()

    @blueprint.route("/login", methods=["GET", "POST"])
    def log_in() -> ResponseReturnValue:
        if request.method != "POST":
            return render_template("login.html")
        credentials = Credentials(request.form["role"], request.form["password"])
        try:
            attempt = throttle.begin(credentials.role, request.remote_addr or "")
            database.connect(credentials, read_only=True).close()
        except TooManyFailures as refusal:
            return render_template("login.html", refusal=refusal), 429, {"Retry-After": str(refusal.seconds)}
        except Refused as refusal:
            return render_template("login.html", refusal=refusal), 403
        except Unreachable:
            throttle.forgive(attempt)
            raise
        throttle.forgive(attempt)
        end_session()       # also replaces the CSRF token
        session["token"] = sessions.start(credentials)
        return redirect(local_target(request.args.get("next", "")), 303)

    @blueprint.post("/logout")
    def log_out() -> ResponseReturnValue:
        end_session()
        return redirect(url_for(".log_in"), 303)

    @blueprint.before_app_request
    def connect() -> ResponseReturnValue | None:
        if request.endpoint in (None, "static") or request.blueprint == blueprint.name:
            return None
        # Pages and the plot reload themselves, which must not keep an abandoned session alive.
        g.is_refresh = request.endpoint == "pages.plot" or "X-Refresh" in request.headers
        if found := sessions.find(session.get("token", ""), is_activity=not g.is_refresh):
            g.role, g.session = found.credentials.role, found
            try:
                g.connection = database.connect(found.credentials, read_only=request.method != "POST")
                return None
            except Refused as refusal:
                end_session()
                flash(str(refusal), "warning")
        if g.is_refresh:
            abort(403, "Your session has ended. Reload the page to log in.")
        if request.method == "POST":
            flash("Your session had ended, so nothing was changed. Log in, and send the form again.", "warning")
        return redirect(url_for("login.log_in", next=request.full_path.rstrip("?") if request.method == "GET" else None), 303)

    @blueprint.teardown_app_request
    def disconnect(_: BaseException | None) -> None:
        if connection := g.pop("connection", None):
            connection.close()      # rolls back whatever a page has not committed

    return blueprint
