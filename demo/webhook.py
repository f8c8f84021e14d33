"""The demo's webhook: one workspace's events go to a local receiver that verifies their signatures."""

import base64
import hmac
import time

from harness.postgres import Postgres
from harness.receiver import Receiver, Request, create_webhook
from story import WORKSPACE


def is_authentic(secret: str, headers: dict[str, str], body: bytes) -> bool:
    content = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
    digest = hmac.digest(base64.b64decode(secret.removeprefix("whsec_")), content, "sha256")
    expected = b"v1," + base64.b64encode(digest)
    recent = abs(time.time() - int(headers["webhook-timestamp"])) < 300
    return recent and any(hmac.compare_digest(expected, given) for given in headers["webhook-signature"].encode().split())


def start(pg: Postgres) -> Receiver:
    def answer(request: Request) -> int:
        return 204 if is_authentic(secret, request.headers, request.body) else 401

    receiver = Receiver()
    secret = create_webhook(pg, receiver, "acme", workspace_id=WORKSPACE)
    receiver.answer = answer
    return receiver


def show(pg: Postgres, receiver: Receiver) -> bool:
    events = pg.value("SELECT count(*) FROM outbox.event WHERE workspace_id = %s", (WORKSPACE,))
    requests = receiver.wait(events)
    print(f"  {receiver.url} verified {len(requests)} requests for the workspace's {events} events. The last one had:")
    for name in "webhook-id", "webhook-timestamp", "webhook-signature":
        print(f"      {name}: {requests[-1].headers[name]}")
    return bool(len(receiver.requests) == events)
