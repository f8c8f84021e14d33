"""What `demo/run --keep` adds: a console, steady traffic, and a webhook to repair."""

import itertools
import secrets
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

from harness import tracker
from harness.console import create_operator, running_console
from harness.postgres import Postgres
from harness.receiver import Receiver, Request, create_webhook, wait_webhook
from story import PLACE, TODO, WORKSPACE

ROLE = "oncall"
INITIATOR = "SYSTEM.DEMO"       # of the traffic, which the terminal does not print
ISSUES = ["Search is slow", "Export to CSV", "Dark mode flickers", "Invite by link", "Typo on the pricing page"]
PRIORITIES = ["low", "medium", "high", "urgent"]
INTERVAL = 0.4      # seconds between changes
BAD_NAME = "Imported without a title"

TEXT = """
{bold}The console{plain} is at {url}
      Role: {role}
      Password: {password}
  Issues change all the time, and the webhook acme receives them. The webhook globex is disabled. To repair it:
      1. Open globex from the overview, and read why.
      2. Resume it. Its receiver works again, but rejects one event, which blocks the later events of that issue.
      3. Skip that event, and watch the backlog drain."""


def is_from_the_user(event: dict[str, Any]) -> bool:
    """False for the traffic, and for the extension's own events, such as that a webhook is disabled."""
    return event["initiator_type"] != INITIATOR and not event["event_type"].startswith("outbox.")


def break_a_webhook(pg: Postgres, receiver: Receiver) -> None:
    def reject_one_event(request: Request) -> int | tuple[int, dict[str, str], bytes]:
        is_bad = request.json["event_type"] == "workitem.created" and request.json["payload"]["data"]["name"] == BAD_NAME
        return (422, {}, b'{"error": "the issue needs a title"}') if is_bad else 204

    receiver.answer = lambda request: (410, {}, b'{"error": "this endpoint is switched off"}')
    create_webhook(pg, receiver, "globex", workspace_id=WORKSPACE)
    with pg.connect(user=tracker.OWNER) as session:
        session.execute(f"SET outbox.initiator_type = '{INITIATOR}'")
        session.execute(f"""INSERT INTO issues (workspace_id, project_id, state_id, name, sequence_id)
                            SELECT {PLACE}, '{TODO}', name, 100 + n FROM unnest(%s::text[]) WITH ORDINALITY AS new (name, n)""",
                        ([*ISSUES, BAD_NAME],))
    wait_webhook(pg, "globex", "state = 'disabled'")
    receiver.answer = reject_one_event


def change_issues(pg: Postgres, receivers: list[Receiver], stop: threading.Event) -> None:
    with pg.connect(user=tracker.OWNER) as session:
        session.execute(f"SET outbox.initiator_type = '{INITIATOR}'")
        for priority, name in itertools.cycle(itertools.product(PRIORITIES, [*ISSUES, BAD_NAME])):
            if stop.wait(INTERVAL):
                return
            session.execute("UPDATE issues SET priority = %s WHERE name = %s", (priority, name))
            for receiver in receivers:
                receiver.requests.clear()


@contextmanager
def running(pg: Postgres, healthy: Receiver, bold: str, plain: str) -> Iterator[None]:
    """Prints how to log in."""
    password = secrets.token_hex(6)
    create_operator(pg, password)
    pg.execute("SELECT pg_reload_conf()")
    with closing(Receiver()) as receiver, running_console(pg, "postgres", pg.directory / "console.log") as url:
        break_a_webhook(pg, receiver)
        stop = threading.Event()
        traffic = threading.Thread(target=change_issues, args=(pg, [healthy, receiver], stop))
        traffic.start()
        try:
            print(TEXT.format(bold=bold, plain=plain, url=url, role=ROLE, password=password))
            yield
        finally:
            stop.set()
            traffic.join()
