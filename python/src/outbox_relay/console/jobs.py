"""Starting, watching and cancelling backfills and replays."""

import json
from datetime import datetime, timedelta, timezone

from flask import Blueprint, abort, redirect, render_template, request, url_for
from flask.typing import ResponseReturnValue

from outbox_relay.console import states
from outbox_relay.console.actions import call, report
from outbox_relay.console.destinations import OWN_TABLES, WEBHOOK_RELAY, tracking_pulls
from outbox_relay.console.forms import Invalid, filled, handle_form, patterns
from outbox_relay.console.once import Fields, acts_on
from outbox_relay.console.queries import may_use, paged, query

blueprint = Blueprint("jobs", __name__)

EPOCH = datetime.fromtimestamp(0, timezone.utc)


@blueprint.get("/jobs")
def jobs() -> str:
    page = paged("SELECT * FROM outbox.jobs ORDER BY state = 'running' DESC, job_id DESC")
    # A failure is no longer reported once it is dismissed, or a later job has replaced it.
    reports_failure = any(job["state"] == "failed" for job in page.rows) and (
        not may_use("problems") or query("SELECT 1 FROM outbox.problems() WHERE problem = 'job failed'"))
    return render_template("jobs.html", page=page, reports_failure=reports_failure)


def whole_number(field: str) -> int:
    try:
        return int(request.values[field])
    except ValueError:
        raise Invalid(f"{field} must be a whole number.") from None


def common_options() -> dict[str, object]:
    webhook: dict[str, object] = {"webhook": request.form["name"]} if request.form["kind"] == "webhook" else {}
    return webhook | {field: whole_number(field) for field in filled("max_rate")}


def started(job_id: int, notices: list[str]) -> ResponseReturnValue:
    report(f"Started job {job_id}.", notices)
    return redirect(url_for(".jobs"), 303)


def period_of_event(number: int) -> dict[str, object]:
    """An event's id is its time in microseconds, and no other event has that time."""
    try:
        return {name: (EPOCH + timedelta(microseconds=number + step)).isoformat() for step, name in enumerate(("from", "to"))}
    except OverflowError:
        raise Invalid("That is not the number of an event.") from None


@blueprint.route("/replay", methods=["GET", "POST"])
@acts_on("replay", states.identity)
def replay() -> ResponseReturnValue:
    """With the argument `number`, it sends that one event again."""
    def submit() -> ResponseReturnValue:
        selection = period_of_event(whole_number("number")) if "number" in request.args else filled("from", "to") | patterns()
        options = common_options() | selection | {"fresh_ids": "fresh_ids" in request.form}
        relay = WEBHOOK_RELAY if "webhook" in options else request.form["name"]
        return started(*call("replay(%(relay)s, %(options)s)", relay=relay, options=json.dumps(options)))

    return handle_form("replay.html", submit, kind=request.values["kind"], name=request.values["name"])


@blueprint.route("/backfill", methods=["GET", "POST"])
@acts_on("backfill", states.identity)
def backfill() -> ResponseReturnValue:
    def submit() -> ResponseReturnValue:
        options = common_options() | filled("where")
        receiver = {} if "webhook" in options else {"relay": request.form["name"]}
        return started(*call("backfill(%(table)s::oid, %(options)s)", table=request.form["table"],
                             options=json.dumps(options | receiver)))

    tables = query(f"SELECT DISTINCT target::text AS name, target::oid AS oid {OWN_TABLES} ORDER BY 1")
    return handle_form("backfill.html", submit, kind=request.values["kind"], name=request.values["name"], tables=tables,
                       pulls=tracking_pulls())


def job_state(fields: Fields) -> str | None:
    found = query("SELECT state FROM outbox.jobs WHERE job_id = %(job)s", job=fields["job"])
    return found[0]["state"] if found else None


@blueprint.route("/cancel-job", methods=["GET", "POST"])
@acts_on("cancel_job", job_state)
def cancel() -> ResponseReturnValue:
    def submit() -> ResponseReturnValue:
        was_running, notices = call("cancel_job(%(job)s)", job=request.args["job"])
        if state == "failed":
            report("Dismissed the failure.", notices)
        else:
            report("Cancelled the job." if was_running else "The job had already ended. Nothing was discarded.", notices,
                   was_running)
        return redirect(url_for(".jobs"), 303)

    state = job_state(request.args)
    if request.method != "POST" and state not in ("running", "failed"):
        abort(404, "No such job is running. It may have ended.")
    return handle_form("cancel_job.html", submit, job=request.args["job"], has_failed=state == "failed")
