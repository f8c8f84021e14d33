"""Makes every form act at most once, and only on what its page showed.

A form carries a random ID, and a digest of the state that it would act on. The first request with an ID acts if that state
is still the same. A repeated request waits for the first one, and gets its response. A POST route must say with
@acts_on which state matters to it, or the console does not start.
"""

import hashlib
import secrets
import threading
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from functools import wraps
from typing import Any

from flask import Flask, Response, abort, current_app, g, make_response, request, session
from flask.typing import ResponseReturnValue
from markupsafe import Markup
from psycopg.errors import SerializationFailure

from outbox_relay.console.queries import may_use
from outbox_relay.console.sessions import Result

Fields = Mapping[str, str]
State = Callable[[Fields], object]
View = Callable[[], ResponseReturnValue]

STALE = ("Nothing was changed, because the page was out of date: what it showed has changed since."
         " Go back, reload the page, and check it before you try again.")
REPEATED = "This form has already been sent, and was not carried out again. Open its page again to see the present state."
# Two forms for one name must not both pass their check before either has acted.
NAME_LOCKS = [threading.Lock() for _ in range(64)]


def digest(value: object) -> str:
    return hashlib.sha256(ascii(value).encode()).hexdigest()


def seal(endpoint: str, fields: Fields) -> Markup:
    """The hidden fields of a form that will send `fields` to that endpoint."""
    view: Any = current_app.view_functions[endpoint]
    return Markup('<input type="hidden" name="form_id" value="{}"><input type="hidden" name="seen" value="{}">').format(
        secrets.token_hex(16), digest(view.state(fields)) if view.state else "")


def act(view: View, function: str, state: State | None) -> Response:
    fields = request.args.to_dict() | request.form.to_dict()
    lock: AbstractContextManager[Any] = nullcontext()
    if state:
        lock = NAME_LOCKS[hash(fields.get("name")) % len(NAME_LOCKS)]
    with lock:
        # Without the privilege, the database refuses the call, and says more than a comparison would.
        if state and may_use(function) and digest(state(fields)) != request.form["seen"]:
            abort(409, STALE)
        try:
            return make_response(view())
        except SerializationFailure:
            abort(409, STALE)


def acts_on(function: str, state: State | None) -> Callable[[View], View]:
    """For a view that calls this function of the extension. `state` is None if the page shows nothing that the call changes."""
    def decorate(view: View) -> View:
        @wraps(view)
        def guarded() -> ResponseReturnValue:
            if request.method != "POST":
                return view()
            values = digest((request.full_path, sorted(request.form.items(multi=True))))
            with g.session.submission(digest(request.form["form_id"])) as submission:
                if submission.values is None:
                    submission.values = values      # also if it fails, because a lost connection may have committed
                    response = act(view, function, state)
                    submission.result = Result(response.get_data(), response.status_code, response.headers.to_wsgi_list(),
                                               list(session.get("_flashes", [])))
                    return response
                if not (result := submission.result) or submission.values != values:
                    abort(409, REPEATED)
                session["_flashes"] = list(result.messages)     # the browser may have dropped the first response's cookie
                return Response(result.body, result.status, result.headers)

        guarded.state = state       # type: ignore[attr-defined]
        return guarded
    return decorate


def check_routes(app: Flask) -> None:
    """Logging in and out replaces the CSRF token, so those two forms cannot be repeated."""
    for rule in app.url_map.iter_rules():
        is_guarded = hasattr(app.view_functions[rule.endpoint], "state") or rule.endpoint.startswith("login.")
        if "POST" in (rule.methods or ()) and not is_guarded:
            raise TypeError(f"{rule.endpoint} lacks @acts_on")
