"""The incidents of `bench/run growth`. The product itself fills its tables, and each ends with the manual's repair.

A step has as many items as its work requires: a status has to count what waits, but a trace of one event has one item.
"""

import json
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import NamedTuple

from harness.broker import Broker

GOOD = 5000     # events that flow beside an incident
HANDLER = """CREATE TABLE IF NOT EXISTS broken (); DELETE FROM broken; INSERT INTO broken DEFAULT VALUES;
    CREATE OR REPLACE FUNCTION handle(event jsonb) RETURNS int LANGUAGE sql
    RETURN CASE WHEN event ->> 'event_type' = 'bad' THEN 1 / (SELECT 1 - count(*) FROM public.broken) END"""
# What the runbooks, the alerts and the console read. Each may count the events of the incident.
REPORTS = {
    "`health()`": "SELECT outbox.health()", "`metrics()`": "SELECT outbox.metrics()", "`stats()`": "TABLE outbox.stat_relay",
    "`destination_status()`": "SELECT outbox.destination_status()", "`destinations`": "TABLE outbox.destinations",
    "`webhooks`": "TABLE outbox.webhooks", "`inbox_stats()`": "SELECT outbox.inbox_stats()",
    "`blocked_keys`": "TABLE outbox.blocked_keys LIMIT 50",
    "`slices`, `stat_archive`": "TABLE outbox.slices; TABLE outbox.stat_archive",
    "`history()`": "SELECT outbox.record_history('1 minute'); SELECT outbox.history()",
    "A page of `retries`": "SELECT *, count(*) OVER () FROM outbox.retries ORDER BY error IS NULL, attempts DESC LIMIT 51",
    "A page of `dead_letters`": "SELECT kind, name, event_id, error FROM outbox.dead_letters ORDER BY died_at DESC LIMIT 51",
    "`trace_entity()`, which searches the log": "SELECT outbox.trace_entity('thing', '1')"}


class Trial(ABC):
    """A new database, in which an incident measures its steps."""

    def __init__(self, broker: Broker, url: str, size: int) -> None:
        self.broker, self.url, self.size = broker, url, size

    @abstractmethod
    def value(self, sql: str) -> object:
        """Runs statements without measuring them."""

    @abstractmethod
    def wait(self, condition: str) -> None:
        """Until the query returns true."""

    @abstractmethod
    def work(self, name: str, items: int, start: str, done: str) -> None:
        """Measures the workers, from a statement until a condition holds."""

    @abstractmethod
    def call(self, name: str, items: int, sql: str, commits: bool = False) -> None:
        """Measures a statement, and rolls it back unless it commits."""

    def create(self, kind: str, name: str, **options: object) -> None:
        url = f"'{self.url}', " if kind == "webhook" else ""
        self.value(f"SELECT outbox.create_{kind}('{name}', {url}'{json.dumps(options)}')")

    def remove_destinations(self) -> None:
        self.value("""SELECT outbox.drop_webhook(name) FROM outbox.webhook;
                      SELECT outbox.force_drop_relay(name) FROM outbox.relay;
                      DELETE FROM outbox.inbox_parked; SELECT outbox.drop_inbox(name) FROM outbox.inbox""")
        self.broker.delete(queues=["growth"])

    def report(self) -> None:
        for name, sql in REPORTS.items():
            self.call(name, self.size, sql)

    def handle_one(self, kind: str, view: str, *verbs: str) -> None:
        """What an operator does with the newest event of a view."""
        event = self.value(f"SELECT max(event_id::text) FROM outbox.{view} WHERE name = 'a'")
        self.call(f"One event of `{view}`", 1,
                  f"SELECT * FROM outbox.{view} WHERE (kind, name, event_id) = ('{kind}', 'a', '{event}')")
        self.call("`trace_event()`", 1, f"SELECT outbox.trace_event('{event}')")
        for verb in verbs:
            self.call(f"`{verb}()` of one event", 1, f"SELECT outbox.{verb}('{kind}', 'a', '{event}')")


class Incident(NamedTuple):
    name: str
    size: int
    begin: Callable[[Trial], None]
    go_on: Callable[[Trial], None]


def emit(event_type: str, count: int, key: str = "i") -> str:
    return (f"SELECT count(outbox.emit('{event_type}', to_jsonb(repeat('x', 200)), 'thing', ({key})::text,"
            f" workspace_id => i::text)) FROM generate_series(1, {count}) AS i")


def has(column: str, count: int, name: str = "a") -> str:
    return f"SELECT {column} = {count} FROM outbox.destinations WHERE name = '{name}'"


def has_parked(count: int) -> str:
    return f"SELECT (SELECT count(*) FROM outbox.parked) + (SELECT count(*) FROM outbox.inbox_parked) = {count}"


def deliver_good_events(trial: Trial) -> None:
    delivered = int(str(trial.value("SELECT delivered FROM outbox.destinations WHERE name = 'a'")))
    trial.work("good events beside them", GOOD, emit("good", GOOD, "-i"), has("delivered", delivered + GOOD))


def retry_parked(trial: Trial, kind: str) -> None:
    trial.report()
    trial.handle_one(kind, "retries", "skip_event")
    deliver_good_events(trial)
    trial.call("`retry_now()`", trial.size, f"SELECT outbox.retry_now('{kind}', 'a')")
    trial.value("DELETE FROM broken")
    trial.work("deliver them", trial.size, f"SELECT outbox.retry_now('{kind}', 'a')", has_parked(0))


def declare_queue(trial: Trial, binding: str) -> None:
    trial.broker.declare("growth", binding=binding)


def park_unroutable(trial: Trial, **options: object) -> None:
    declare_queue(trial, "good")
    trial.create("relay", "a", **options)
    trial.work("park them", trial.size, emit("bad", trial.size), has_parked(trial.size))


def route_parked(trial: Trial) -> None:
    trial.report()
    trial.handle_one("relay", "retries", "skip_event")
    deliver_good_events(trial)
    trial.call("`retry_now()`", trial.size, "SELECT outbox.retry_now('relay', 'a')")
    declare_queue(trial, "bad")
    trial.work("deliver them", trial.size, "SELECT outbox.retry_now('relay', 'a')", has_parked(0))


def block_handler(trial: Trial) -> None:
    trial.value(HANDLER)
    trial.create("relay", "a", handler="handle")
    trial.work("park them", trial.size, emit("bad", trial.size, "1"), has_parked(trial.size))


def create_inbox(trial: Trial, **feed: object) -> None:
    trial.value(HANDLER)
    declare_queue(trial, "#")
    trial.create("relay", "feed", **feed)
    trial.create("inbox", "a", queue="growth", handler="handle")


def block_inbox(trial: Trial) -> None:
    create_inbox(trial)
    trial.work("park them", trial.size, emit("bad", trial.size, "1"), has_parked(trial.size))


def block_consumer(trial: Trial) -> None:
    trial.create("relay", "a", consumer="postgres")
    trial.value(emit("bad", trial.size, "1"))
    while not trial.value(has_parked(trial.size)):
        trial.value("""DO $$ DECLARE first uuid := (SELECT min(event_id::text) FROM outbox.receive('a', 1));
                       BEGIN IF first IS NOT NULL THEN PERFORM outbox.ack_events('a', NULL, first, 'bad'); END IF; END $$""")


def receive_parked(trial: Trial) -> None:
    batch = "SELECT outbox.ack_events('a', array_agg(event_id)) FROM outbox.receive('a')"
    trial.report()
    trial.handle_one("relay", "retries", "skip_event")
    trial.value(emit("good", 100, "-i"))
    trial.call("Receive 100 good events", 1, batch, commits=True)
    trial.value("SELECT outbox.retry_now('relay', 'a')")
    for _ in range(3):
        trial.call("Receive 100 of them", 1, batch, commits=True)


def kill_unroutable(trial: Trial) -> None:
    declare_queue(trial, "good")
    trial.create("relay", "a", unroutable_ttl=1)
    trial.work("park them, and let them die", trial.size, emit("bad", trial.size), has("dead", trial.size))


def kill_in_inbox(trial: Trial) -> None:
    trial.value("CREATE OR REPLACE FUNCTION garble(jsonb, text) RETURNS text RETURN '{'")
    create_inbox(trial, transform="garble")
    trial.work("let them die", trial.size, emit("bad", trial.size), has("dead", trial.size))


def kill_deliveries(trial: Trial) -> None:
    trial.create("webhook", "a", critical=True, requests={"bad": "PUT /{project_id}"})
    trial.work("let them die", trial.size, emit("bad", trial.size), has("dead", trial.size))


def handle_dead(trial: Trial, kind: str) -> None:
    trial.report()
    trial.handle_one(kind, "dead_letters", "resend", "discard_dead")
    trial.call("`discard_dead()` of all", trial.size, f"SELECT outbox.discard_dead('{kind}', 'a', older_than => '0')")
    if kind == "inbox":     # these can never be handled
        return
    deliver_good_events(trial)
    declare_queue(trial, "bad")
    if kind == "webhook":
        trial.value("""SELECT outbox.alter_webhook('a', '{"requests": null}')""")
    trial.call("`resend()` of all", trial.size, f"SELECT outbox.resend('{kind}', 'a')")
    trial.work("deliver them", trial.size, f"SELECT outbox.resend('{kind}', 'a')", has("delivered", trial.size + GOOD))


def store_backlog(trial: Trial) -> None:
    trial.create("webhook", "a", critical=True, event_types="bad")
    trial.create("webhook", "b", critical=True, event_types="good")
    trial.value("SELECT outbox.pause_destination('webhook', 'a')")
    trial.work("store them", trial.size, emit("bad", trial.size), has("backlog", trial.size))


def drain_backlog(trial: Trial) -> None:
    trial.report()
    # Pending deliveries have no index on their event, so that sending them costs no more.
    event = trial.value("SELECT event_id FROM outbox.event ORDER BY id LIMIT 1")
    trial.call("`trace_event()`, which searches the backlog", trial.size, f"SELECT outbox.trace_event('{event}')")
    trial.call("`skip_event()`, which does too", trial.size, f"SELECT outbox.skip_event('webhook', 'a', '{event}')")
    trial.work("events of another webhook", GOOD, emit("good", GOOD), has("delivered", GOOD, "b"))
    trial.work("deliver them", trial.size, "SELECT outbox.resume_destination('webhook', 'a')", has("backlog", 0))


def block_webhook(trial: Trial) -> None:
    trial.create("webhook", "a", critical=True, requests={"bad": "POST /broken"})
    trial.work("store them", trial.size, emit("bad", trial.size, "1"), has("backlog", trial.size))


def unblock_webhook(trial: Trial) -> None:
    trial.report()
    deliver_good_events(trial)
    trial.work("deliver them", trial.size, """SELECT outbox.alter_webhook('a', '{"requests": null}')""", has("backlog", 0))


def refresh_mirror(trial: Trial) -> None:
    """A small table is refreshed by TRUNCATE several times, while a large one gets its rows."""
    trial.value("""DROP TABLE IF EXISTS large, small; CREATE TABLE large (id int PRIMARY KEY);
                   CREATE TABLE small (id int PRIMARY KEY); SELECT outbox.track('large'), outbox.track('small')""")
    trial.create("webhook", "a", critical=True, mirror=True)
    trial.value("SELECT outbox.pause_destination('webhook', 'a')")
    rounds = trial.size // 100
    for number in range(rounds):
        trial.value(f"INSERT INTO large SELECT {number} * 100 + generate_series(1, 90)")
        trial.value("TRUNCATE small; INSERT INTO small SELECT generate_series(1, 9)")
    trial.wait(has("backlog", 100 * rounds))


def reload_tables(trial: Trial) -> None:
    """Each of many tables is truncated and filled once."""
    tables = trial.size // 100
    trial.value("SET client_min_messages = warning; DROP SCHEMA IF EXISTS night CASCADE; CREATE SCHEMA night")
    trial.create("webhook", "a", critical=True, mirror=True)
    trial.value("SELECT outbox.pause_destination('webhook', 'a')")
    for table in (f"night.t{number}" for number in range(tables)):
        trial.value(f"CREATE TABLE {table} (id int PRIMARY KEY); SELECT outbox.track('{table}')")
        trial.value(f"TRUNCATE {table}; INSERT INTO {table} SELECT generate_series(1, 99)")
    trial.wait(has("backlog", 100 * tables))


def catch_mirror_up(trial: Trial) -> None:
    trial.work("deliver them", trial.size, "SELECT outbox.resume_destination('webhook', 'a')", has("backlog", 0))


def create_webhooks(trial: Trial) -> None:
    trial.call("Create them", trial.size, f"""
        SELECT count(outbox.create_webhook('w' || i, '{trial.url}', jsonb_build_object('workspace_id', i)))
          FROM generate_series(1, {trial.size}) AS i""", commits=True)
    trial.work("load them, and send an event to each", trial.size, emit("t", trial.size),
               f"SELECT sum(delivered) = {trial.size} FROM outbox.webhook_state")


def use_webhooks(trial: Trial) -> None:
    trial.report()
    event = trial.value("SELECT event_id FROM outbox.event ORDER BY id DESC LIMIT 1")
    trial.call("`trace_event()`, which asks each webhook", trial.size, f"SELECT outbox.trace_event('{event}')")
    trial.call("One row of `webhooks`", 1, "SELECT * FROM outbox.webhooks WHERE name = 'w1'")
    trial.call("Its `webhook_attempts`", 1, "SELECT * FROM outbox.webhook_attempts WHERE name = 'w1'")
    for verb, arguments in (("create_webhook", f"""'new', '{trial.url}', '{{"workspace_id": 0}}'"""), ("ping_webhook", "'w1'"),
                            ("alter_webhook", """'w1', '{"timeout": 1000}'"""), ("drop_webhook", "'w1'"),
                            *((verb, "'webhook', 'w1'") for verb in ("pause_destination", "resume_destination", "retry_now"))):
        trial.call(f"`{verb}()`", 1, f"SELECT outbox.{verb}({arguments})")
    events = 100_000        # the CPU time of a few thousand varies by a factor of 2
    trial.work("events of 100 of them", events, emit("t", events).replace("=> i::text", "=> (1 + mod(i, 100))::text"),
               f"SELECT sum(delivered) = {trial.size + events} FROM outbox.webhook_state")


def fail_webhooks(trial: Trial) -> None:
    trial.value(f"""SELECT count(outbox.create_webhook('w' || i, '{trial.url}/broken', jsonb_build_object('workspace_id', i)))
                      FROM generate_series(1, {trial.size}) AS i""")
    trial.value(";".join([emit("t", trial.size)] * 5))
    trial.wait(f"SELECT sum(backlog) = {5 * trial.size} AND min(failed) > 0 FROM outbox.webhook_state")


def resume_webhooks(trial: Trial) -> None:
    trial.report()
    trial.call("`resume_destination()` of all", trial.size, commits=True,
               sql="SELECT outbox.resume_destination('webhook', name) FROM outbox.webhooks WHERE state IN ('failing', 'disabled')")


INCIDENTS = [
    Incident("Unroutable events", 4000, park_unroutable, route_parked),
    Incident("Events behind one key of a handler", 4000, block_handler, lambda trial: retry_parked(trial, "relay")),
    Incident("Events behind one key of an inbox", 4000, block_inbox, lambda trial: retry_parked(trial, "inbox")),
    Incident("Events behind one key of a consumer", 4000, block_consumer, receive_parked),
    Incident("Events behind one key of a webhook", 2000, block_webhook, unblock_webhook),
    Incident("Dead letters of a relay", 4000, kill_unroutable, lambda trial: handle_dead(trial, "relay")),
    Incident("Dead letters of an inbox", 4000, kill_in_inbox, lambda trial: handle_dead(trial, "inbox")),
    Incident("Dead letters of a webhook", 4000, kill_deliveries, lambda trial: handle_dead(trial, "webhook")),
    Incident("The backlog of a webhook", 4000, store_backlog, drain_backlog),
    Incident("The backlog of a mirror, with TRUNCATEs", 4000, refresh_mirror, catch_mirror_up),
    Incident("The backlog of a mirror, with reloaded tables", 4000, reload_tables, catch_mirror_up),
    Incident("Webhooks", 1000, create_webhooks, use_webhooks),
    Incident("Failing webhooks", 400, fail_webhooks, resume_webhooks)]
