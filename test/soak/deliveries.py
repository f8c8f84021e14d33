"""The destinations of the soak test: a queue, an inbox behind another, a stream, a handler, a consumer and four webhooks."""

import json

import client
from application import TAGGED_USER
from copies import Copy, MirrorCopy
from harness import roles, schedules
from harness.receiver import create_webhook
from tracked_tables import RELOADED, Table, seen_by_rule

EXCHANGE = "plane.event_stream"
QUEUE, INBOX_QUEUE = "soak", "soak.inbox"
HANDLER_ROLES = {"handler": "auditor", "inbox": "clerk", client.RELAY: client.ROLE}
TRANSFORM_ROLES = ("ann", "bob")
MIRROR = "failing_mirror"
STORED_ENTITY = "state"     # only its events get the large stored body

# The handler also writes to a tracked table, so a rule runs inside a worker, and calls the same function as the handler.
TALLY = Table("tally", "tally", {}, data=f"to_jsonb(t) || jsonb_build_object('seen', '{seen_by_rule('shop')}')", owner="shop")
TABLES = """
    CREATE TABLE handled (place bigint GENERATED ALWAYS AS IDENTITY, role text, seen text, event jsonb);
    CREATE TABLE tally (id text PRIMARY KEY, events int, deleted_at timestamptz);
    CREATE TABLE stored AS SELECT jsonb_agg(md5(i::text)) AS body FROM generate_series(1, 1000) AS i;
    GRANT SELECT, INSERT, UPDATE ON handled, tally, stored TO users;
    SELECT outbox.track('tally', '{"coalesce": true, "enrich": {"seen": "seen()"}}')"""
FUNCTIONS = [
    """CREATE OR REPLACE FUNCTION public.handle(event jsonb) RETURNS void LANGUAGE plpgsql AS $$
       BEGIN
           IF current_user = 'auditor' AND event ->> 'entity_type' LIKE 'mixed%' THEN
               INSERT INTO tally VALUES (event ->> 'entity_type', 1) ON CONFLICT (id) DO UPDATE SET events = tally.events + 1;
           END IF;
           INSERT INTO handled (role, seen, event) VALUES (current_user, seen(), event);
       END $$""",
    """CREATE OR REPLACE FUNCTION public.with_seen(event jsonb, destination text) RETURNS jsonb STABLE LANGUAGE plpgsql
           AS $$ BEGIN RETURN jsonb_build_object('event', event, 'seen', visible()); END $$""",
    """CREATE OR REPLACE FUNCTION public.stored_body(event jsonb, destination text) RETURNS jsonb STABLE LANGUAGE sql
           AS 'SELECT body FROM stored'""",
]
# A transform may have to wait for VACUUM FULL. If one fails, a quick retry keeps that fault from also stalling the run.
WEBHOOK = {"critical": True, "transform_timeout": 5000, "retry_schedule": [1] * 100}
TOKEN = b'{"access_token": "token", "expires_in": 5}'

TAKE_HANDLED = "WITH taken AS (DELETE FROM handled RETURNING *) SELECT role, seen, event FROM taken ORDER BY place"
# The destinations whose names begin with "failing" fail on purpose, and outbox.webhooks counts the failures of all webhooks.
FAILURES = """
    SELECT 'relay ' || relay, last_error FROM outbox.stats() WHERE refused > 0 AND relay !~ '^(failing|outbox.webhooks)'
    UNION ALL SELECT 'inbox', last_error FROM outbox.inbox_stats() WHERE failed > 0 AND inbox !~ '^failing'
    UNION ALL SELECT 'webhook ' || name,
                     concat_ws(': ', last_error, (SELECT max(response) FROM outbox.webhook_attempts WHERE name = w.name))
                FROM outbox.webhooks AS w WHERE failed + dropped > 0 AND name !~ '^failing'
    UNION ALL SELECT kind || ' ' || name, error FROM outbox.dead_letters
    UNION ALL SELECT 'capture', f::text FROM outbox.capture_failure AS f"""


def create_tables(pg):
    roles.run(pg, "shop", ";".join([TABLES, *FUNCTIONS]))


def create(pg, receiver):
    client.create(pg)
    pg.execute(schedules.SCHEMA)
    pg.execute("SELECT outbox.create_relay('handler', %s)", (json.dumps({"handler": "public.handle", "role": "auditor"}),))
    pg.execute("SELECT outbox.create_inbox('inbox', %s)",
               (json.dumps({"queue": INBOX_QUEUE, "handler": "public.handle", "role": "clerk", "dedup_retention": 60}),))
    as_an_api = {"body": "batch", "requests": {"*.updated": "PUT /updates", "*.created": "POST /new/{entity_type}"},
                 "auth": {"token_url": f"{receiver.url}/token", "client_id": "soak", "client_secret": "secret"}}
    for role, options in zip(TRANSFORM_ROLES, ({}, as_an_api)):
        create_webhook(pg, receiver, role, transform="public.with_seen", role=role, **WEBHOOK, **options)
    create_webhook(pg, receiver, "stored", transform="public.stored_body", role="ann", entities=STORED_ENTITY, **WEBHOOK)
    create_webhook(pg, receiver, MIRROR, mirror=True, entities=list(RELOADED), body="ndjson", batch_events=1, items_member="items",
                   critical=True, retry_schedule=WEBHOOK["retry_schedule"])


class Deliveries:
    """Moves what has arrived into one copy per destination, and keeps no bodies."""

    def __init__(self, session, consumer, receiver, stream, replica, findings):
        self._session = session
        self._consumer = consumer
        self._receiver = receiver
        self._stream = stream
        self._replica = replica
        self._findings = findings
        self.copies = {name: Copy(name, findings, exactly_once=name in HANDLER_ROLES)
                       for name in ("queue", "stream", *HANDLER_ROLES, *TRANSFORM_ROLES)}
        self._stored_body = session.execute("SELECT body FROM stored").fetchone()[0]
        self._stored_due, self._stored_arrived = set(), set()
        self._deferred = 0
        self._mirror = MirrorCopy()
        receiver.answer = self._answer

    def _answer(self, request):
        if request.path == f"/{MIRROR}":
            return self._mirror.answer(request)
        return (200, {}, TOKEN) if request.path == "/token" else 200

    def collect(self, _=None):
        for message in self._consumer.messages():
            self.copies["queue"].apply(message.envelope)
            self._check_tag(message.envelope)
            if message.key[0] == STORED_ENTITY and not message.event_type.endswith(".snapshot"):
                self._stored_due.add(message.event_id)
        for event in self._stream.take():
            if self.copies["stream"].apply(event):
                self._replica.expect(event)
        self._replica.collect()
        handled = self._session.execute(TAKE_HANDLED)
        names = {role: name for name, role in HANDLER_ROLES.items()}
        for role, seen, event in handled:
            self._check_seen("a handler", seen, role)
            self.copies[names[role]].apply(event)
        while self._receiver.requests:
            self._take_request(self._receiver.requests.pop(0))
        self._count_deferred()
        self._findings.counts["scheduled events"] = len(self.copies["handler"].reminders)

    def _check_tag(self, event):
        if (user := event["initiator_id"] or "").startswith(TAGGED_USER):
            self._findings.expect("an event has the wrong tag", user, TAGGED_USER + event["transaction_id"], event["event_id"])
            self._findings.count("tagged events")

    def _count_deferred(self):
        """Misses the events that come and go between two calls."""
        deferred, = self._session.execute("SELECT sum(deferred)::int FROM outbox.webhooks").fetchone()
        self._findings.count("deferred webhook events", max(deferred - self._deferred, 0))
        self._deferred = deferred

    def _take_request(self, request):
        name = request.path.split("/")[1]
        if name == "token":
            self._findings.count("tokens")
        elif name == "stored":
            self._stored_arrived.add(request.headers["webhook-id"])
            self._findings.expect("a stored body was damaged", request.json == self._stored_body, True, "equal")
            self._findings.count("stored bodies")
        elif name != MIRROR:
            results = request.json if isinstance(request.json, list) else [request.json]
            self._findings.count("batches of webhook events", len(results) > 1)
            for result in results:
                self._check_seen("a transform", result["seen"], name)
                self.copies[name].apply(result["event"])

    def _check_seen(self, who, seen, expected):
        self._findings.expect(f"{who} saw the wrong rows", seen, expected, expected)
        self._findings.count("row security checks")

    def differences(self, tables, snapshots):
        """What is still wrong, by kind, given the data of all rows and the number of snapshots for each destination."""
        changes = set().union(*(copy.changes for copy in self.copies.values()))
        found = {"the webhook with the stored body differs from the queue": sorted(self._stored_due ^ self._stored_arrived)}
        surviving = [call for call, in self._session.execute("SELECT id FROM call WHERE NOT is_withdrawn ORDER BY id")]
        if (released := sorted(self.copies["handler"].reminders)) != surviving:
            found["scheduled events differ from the calls"] = sorted({*released} ^ {*surviving}) or ["one was released twice"]
        for name, copy in self.copies.items():
            found[f"the copy of {name} differs from the tables"] = copy.differences(tables)
            found[f"{name} lacks an event that others got"] = sorted(changes - copy.changes)
            if len(copy.snapshots) != snapshots[name]:
                found[f"{name} did not get its backfills"] = [f"{len(copy.snapshots)} of {snapshots[name]} snapshots"]
        found["the mirror differs from the tables"] = self._mirror.differences(tables)
        found |= self._replica.differences(tables)
        return {kind: examples for kind, examples in found.items() if examples}
