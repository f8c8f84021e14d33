"""Creating and changing a webhook. A secret is only in the response to the form: never in a cookie, an address or a log."""

import json

from flask import Blueprint, abort, g, render_template, request
from flask.typing import ResponseReturnValue

from outbox_relay.console.actions import call, redirect_to, report
from outbox_relay.console.database import prepare_transaction
from outbox_relay.console.forms import Invalid, filled, handle_form, patterns
from outbox_relay.console.once import Fields, acts_on
from outbox_relay.console.queries import query

blueprint = Blueprint("webhooks", __name__)

OVERLAPS = {"1 day": "For 1 day", "1 hour": "For 1 hour", "7 days": "For 7 days", "0": "Not at all, because it has leaked"}


def shown_settings(fields: Fields) -> object:
    return query("SELECT webhook_id, host, options::text FROM outbox.webhooks WHERE name = %(name)s", name=fields["name"])


def present_secret(fields: Fields) -> object:
    """A second rotation would end the overlap of the secret that the receiver still uses."""
    return query("SELECT webhook_id, old_secret_until::text FROM outbox.webhooks WHERE name = %(name)s", name=fields["name"])


def backlog_after_move(name: str) -> str:
    prepare_transaction(g.connection)
    rests = query("SELECT 1 FROM outbox.webhooks WHERE name = %(name)s AND state IN ('paused', 'disabled')", name=name)
    return f"The backlog goes to the new URL{' when you resume the webhook' if rests else ''}."


def options_in(field: str) -> dict[str, object]:
    try:
        options = json.loads(request.form.get(field, "").strip() or "{}")
    except (ValueError, RecursionError) as error:
        raise Invalid(f"The options are not valid JSON: {error}.") from None
    if not isinstance(options, dict):
        raise Invalid('The options must be a JSON object, such as {"timeout": 5000}.')
    return options


@blueprint.route("/webhook/new", methods=["GET", "POST"])
@acts_on("create_webhook", None)
def create() -> ResponseReturnValue:
    def submit() -> ResponseReturnValue:
        options = options_in("options") | filled("workspace_id", "project_id") | patterns()
        created, notices = call("create_webhook(%(name)s, %(url)s, %(options)s)", url=request.form["url"].strip(),
                                options=json.dumps(options))
        return render_template("secret.html", heading="The webhook was created", notices=notices, **created)

    return handle_form("webhook_form.html", submit)


@blueprint.route("/webhook/edit", methods=["GET", "POST"])
@acts_on("alter_webhook", shown_settings)
def edit() -> ResponseReturnValue:
    def submit() -> ResponseReturnValue:
        # Only what the user has changed is passed, so a hidden option stays.
        shown, given = options_in("shown"), options_in("options")
        changes = {key: given.get(key) for key in shown | given if key not in shown or given.get(key) != shown[key]} | filled("url")
        if changes:
            _, notices = call("alter_webhook(%(name)s, %(changes)s)", changes=json.dumps(changes))
            report(f"Saved. {backlog_after_move(request.form['name'])}" if "url" in changes else "Saved.", notices)
        else:
            report("Nothing was changed.", [], has_effect=False)
        return redirect_to("pages.destination")

    found = query("SELECT name, host, (options - 'workspace_id' - 'project_id')::text AS options FROM outbox.webhooks"
                  " WHERE name = %(name)s", name=(request.form or request.args)["name"])
    return handle_form("webhook_form.html", submit, webhook=found[0] if found else abort(404, "There is no such webhook."))


@blueprint.route("/webhook/rotate", methods=["GET", "POST"])
@acts_on("rotate_webhook_secret", present_secret)
def rotate() -> ResponseReturnValue:
    def submit() -> ResponseReturnValue:
        rotated, notices = call("rotate_webhook_secret(%(name)s, %(overlap)s)", overlap=request.form["overlap"])
        return render_template("secret.html", heading="The secret was rotated", notices=notices, **rotated)

    return handle_form("rotate.html", submit, name=request.values["name"], overlaps=OVERLAPS)
