"""How long the console's pages take with 1,000,000 events, 100,000 dead letters and 10,000 webhooks."""

import re
import time
from statistics import median
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

from harness.console import running_console
from harness.postgres import Postgres

WEBHOOKS = 10_000
DEAD = 100_000
LOG = 1_000_000     # events
DATABASE = "console"
PASSWORD = "bench"

# Real retries would take days, so the dead letters and attempts are written directly. The paused worker leaves them alone.
SETUP = [
    f"""CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default');
        CREATE ROLE console LOGIN PASSWORD '{PASSWORD}' IN ROLE pg_monitor;
        GRANT SELECT ON outbox.dead_letters, outbox.webhook_attempts, outbox.retries, outbox.event, outbox.scheduled TO console;
        GRANT EXECUTE ON FUNCTION outbox.resend, outbox.trace_event, outbox.trace_row TO console;
        CREATE TABLE issues (id int PRIMARY KEY, workspace_id int, name text); SELECT outbox.track('issues')""",
    f"INSERT INTO issues SELECT -i, 0, '' FROM generate_series(1, {LOG - DEAD}) AS i",
    f"""SELECT count(outbox.create_webhook('tenant-' || i, 'http://127.0.0.1:1', jsonb_build_object('workspace_id', i)))
          FROM generate_series(0, {WEBHOOKS - 1}) AS i;
        SELECT outbox.pause('outbox.webhooks')""",
    f"INSERT INTO issues SELECT i, i % {WEBHOOKS}, repeat('x', 400) FROM generate_series(1, {WEBHOOKS}) AS i",
    *["UPDATE issues SET name = md5(name) || substr(name, 33) WHERE id > 0"] * (DEAD // WEBHOOKS - 1),
    f"""INSERT INTO outbox.webhook_delivery (webhook_id, id, key_hash, message_id, attempts, dead, event_type, content_type, body,
                                             died_at, last_error)
        SELECT webhook_id, id, id, event_id, 10, true, event_type, 'application/json', payload, created_at, 'HTTP status 400'
          FROM outbox.event AS e JOIN outbox.webhook ON name = 'tenant-' || e.workspace_id WHERE id > webhook_id;
        INSERT INTO outbox.webhook_attempt (webhook_id, slot, finished_at, duration, message_id, status, event_type, error,
                                            response)
        SELECT webhook_id, slot, now(), '20 ms', gen_random_uuid(), 400, 'issues.updated', 'HTTP status 400', 'invalid'
          FROM outbox.webhook, generate_series(0, 29) AS slot;
        INSERT INTO outbox.webhook_state SELECT webhook_id, 0, 0, {DEAD // WEBHOOKS}, 10, 100, 0 FROM outbox.webhook;
        DELETE FROM outbox.webhook_change""",
    f"SELECT count(outbox.schedule(i::text, now() + '1 day', 'reminder', '{{}}')) FROM generate_series(1, {DEAD}) AS i",
    # As many samples as a day can have.
    f"""INSERT INTO outbox.sample
        SELECT kind, id, now() - ago * interval '1 minute', now() - (ago + 1) * interval '1 minute', 100, 1, 10, 0, 0
          FROM generate_series(1, 1440) AS ago CROSS JOIN generate_series(0, 200) AS n
          JOIN outbox.destination_state
            ON name = CASE n WHEN 0 THEN 'outbox.webhooks' ELSE 'tenant-' || (ago * 200 + n) % {WEBHOOKS} END""",
    "VACUUM ANALYZE",
]


class Client:
    def __init__(self, url: str) -> None:
        self.url, self.token = url, ""
        self.opener = build_opener(ProxyHandler({}), HTTPCookieProcessor())

    def time(self, path: str, form: dict[str, str] | None = None) -> float:
        """Milliseconds until the whole page has arrived, after any redirect. An error status raises."""
        began = time.monotonic()
        with self.opener.open(self.url + path, urlencode(form | {"csrf_token": self.token}).encode() if form else None) as response:
            text = response.read().decode()
        if found := re.search(r'name="csrf_token" value="(.*?)"', text):
            self.token = found.group(1)
        return 1000 * (time.monotonic() - began)


def measure(client: Client, event_ids: list[str], rounds: int) -> None:
    tenant = {"kind": "webhook", "name": "tenant-42"}
    an_hour_on = time.strftime("%Y-%m-%dT%H:%M", time.gmtime(time.time() + 3600))
    pages = {
        "Overview": "/", "Charts of all": "/plot", "Charts of one webhook": f"/plot?{urlencode(tenant)}",
        "Destinations, search by host": "/destinations?search=127.0.0.1", "Consumers": "/consumers",
        "Scheduled events": "/scheduled", "Scheduled events, a search that matches nothing": "/scheduled?search=x",
        "Events of a period": f"/events?to={an_hour_on}", "Editing a webhook": "/webhook/edit?name=tenant-42",
        "Destinations": "/destinations",
        "Destinations, last page": f"/destinations?page={WEBHOOKS // 50}", "One webhook": f"/destination?{urlencode(tenant)}",
        "Dead letters": "/dead-letters", "Dead letters, last page": f"/dead-letters?page={DEAD // 50}",
        "Dead letters, search": "/dead-letters?search=status+400",
        "One dead letter": f"/dead-letter?{urlencode(tenant)}&event_id={event_ids[0]}", "One event": f"/event?id={event_ids[0]}",
        "A row with 10 events": "/trace?table=public.issues&key=42",
        f"A row that needs all {LOG:,} events read": "/trace?table=public.issues&key=0", "Jobs": "/jobs",
        "One relay": "/destination?kind=relay&name=outbox.webhooks", "Tables": "/tables", "Events": "/events",
        "Events of a tenant": "/events?tenant=42", "Events, a filter that matches nothing": "/events?type=*.deleted",
        "An event that is not in the log": "/event?id=00000000-0000-4000-8000-000000000000"}
    times = {label: [client.time(path) for _ in range(rounds)] for label, path in pages.items()}
    times["Resend one, and show the event"] = [client.time("/resend", tenant | {"event_id": each}) for each in event_ids[:rounds]]
    print(f"The console with {DEAD:,} dead letters and {WEBHOOKS:,} webhooks\n\n| Page | Median | Slowest |\n|---|---:|---:|")
    for label, values in times.items():
        print(f"| {label} | {median(values):.0f} ms | {max(values):.0f} ms |")
    print(flush=True)


def run(pg: Postgres, rounds: int) -> None:
    pg.require_password("console")
    pg.set(outbox_relay__webhook_allowed_networks="127.0.0.1")      # also reloads the rules
    pg.execute(f"CREATE DATABASE {DATABASE}")
    for statement in SETUP:
        pg.execute(statement, dbname=DATABASE)
    assert pg.value("SELECT count(*) FROM outbox.dead_letters", dbname=DATABASE) == DEAD
    letters = pg.execute("SELECT event_id FROM outbox.dead_letters WHERE name = 'tenant-42' ORDER BY died_at", dbname=DATABASE)
    began = time.monotonic()
    pg.execute("SELECT outbox.record_history('1 minute')", dbname=DATABASE)
    size = pg.value("SELECT pg_total_relation_size('outbox.sample') / 2 ^ 20", dbname=DATABASE)
    print(f"Recording the history takes {1000 * (time.monotonic() - began):.0f} ms, and it has {size:.0f} MB.\n")
    with running_console(pg, DATABASE, pg.directory / "console.log") as url:
        client = Client(url)
        client.time("/login")
        client.time("/login", {"role": "console", "password": PASSWORD})
        measure(client, [event_id for event_id, in letters], rounds)
    pg.execute(f"DROP DATABASE {DATABASE} WITH (FORCE)")
    pg.execute("DROP ROLE console")
