"""A webhook that uses no new option sends the bytes that release 1.3 sent."""

import json
import re

import pytest

from harness import releases
from harness.receiver import create_webhook

WEBHOOKS = {
    "envelope": {}, "payload": {"body": "payload"}, "cloudevents": {"body": "cloudevents"},
    "headers": {"headers": {"Authorization": "Bearer x"}, "signature_header": {"name": "X-Signature", "prefix": "sha256="},
                "header_templates": {"X-Entity": "{entity_type}/{entity_id}", "X-Delivery": "{delivery_id}"}},
    "transform": {"transform": "public.shape", "headers": {"Content-Type": "text/plain"}}}


def as_sent(request):
    """Only the time of the attempt, and its signature, may differ."""
    return request.method, request.path, request.body, [
        (name, re.sub(r"[^,]", "x", value) if name in ("webhook-timestamp", "webhook-signature") else value)
        for name, value in request.headers.items()]


@pytest.mark.long
def test_the_same_event_makes_the_same_request(make_server, receiver):
    """Both servers start from one log, in which the event still waits."""
    old = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1", outbox_relay__databases="none")
    old.bin = releases.programs("1.3")
    old.start().execute("CREATE EXTENSION outbox_relay")
    old.execute("CREATE FUNCTION shape(jsonb, text) RETURNS text LANGUAGE sql RETURN $1 ->> 'id'")
    for name, options in WEBHOOKS.items():
        create_webhook(old, receiver, name, **options)
    old.execute("SELECT outbox.emit('a type', %s, 'thing', 'é 1%%', headers => '{\"a\": 1}')", (json.dumps({"text": "é"}),))
    new = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1")
    new.base_backup(old)
    (new.data / "standby.signal").unlink()      # a promotion would change the epoch
    old.set(outbox_relay__databases="")
    released = sorted(map(as_sent, receiver.wait(len(WEBHOOKS))))
    releases.update(new.start())
    new.resume_restored()
    assert sorted(map(as_sent, receiver.wait(2 * len(WEBHOOKS))[len(WEBHOOKS):])) == released
