"""The demo: see demo/run."""

import argparse
import re
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

import automations
import live_console
import reminders
import story
import webhook
from harness import build, processes, tracker
from harness.broker import Broker
from harness.consumer import Consumer
from harness.postgres import Postgres

HERE = Path(__file__).resolve().parent
TOP = HERE.parent
QUEUE = "demo"
UUID = re.compile("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
EXCHANGE = "plane.event_stream"
NAMES = ("name", "comment_stripped", "url", "asset", "relation_type", "cycle_id", "module_id")
BOLD, DIM, GREEN, PLAIN = ("\033[1m", "\033[2m", "\033[32m", "\033[0m") if sys.stdout.isatty() else ("",) * 4

BY_HAND = """
{bold}Go on by hand{plain}
  The same servers, kept until Ctrl-C, with a console in the browser and a webhook to repair there:
      bash demo/run --keep
  Your own server (as root; PG_CONFIG=... chooses another one than the first on the path):
      make -j$(nproc) && make install
      echo "shared_preload_libraries = 'outbox_relay'"                        >> postgresql.conf
      echo "outbox_relay.amqp_url = 'amqp://user:password@broker:5672/vhost'" >> postgresql.conf
      (restart the server)
      psql -c "CREATE EXTENSION outbox_relay" \\
           -c "SELECT outbox.declare_queue('default', 'events', jsonb_build_object('max_length', 1000000))" \\
           -c "SELECT outbox.track('your_table')"
  docs/tutorial/getting-started.md goes through it step by step.
"""

KEPT = """
{bold}Servers are running{plain}, until Ctrl-C. In another terminal:
      {psql} -h 127.0.0.1 -p {pg_port} -U postgres
  and there, for example:
      UPDATE issues SET priority = 'urgent' WHERE sequence_id = 1;    -- the consumer schedules a reminder
      SELECT key, deliver_at FROM outbox.scheduled;
      SELECT outbox.schedule('tea', now() + interval '5 s', 'reminder.due', '"Tea is ready"');
      SELECT * FROM outbox.rules;
      SELECT id, event_type, entity_id, created_at FROM outbox.event ORDER BY id DESC LIMIT 5;
      SELECT relay, state, confirmed, backlog, delay_p50 FROM outbox.stats();
  The broker is {url}, exchange {exchange}.
  Your events, as they arrive:
"""


class Demo:
    def __init__(self, directory):
        self.directory = directory
        self.pg = None
        self.broker = None
        self.consumer = None
        self.celery = None
        self.receiver = None
        self.reminders = None

    def prepare(self):
        began = time.monotonic()
        print(f"{BOLD}outbox_relay{PLAIN}: committed changes, on a RabbitMQ exchange, milliseconds later\n")
        self.broker = Broker(self.directory / "broker").create()
        self.broker.launch()        # it boots during the build
        print("  building the extension ...", end="", flush=True)
        pg_config = build.build("WITH=http", progress=show_progress)
        print(f" {time.monotonic() - began:.0f} s")
        print("  starting RabbitMQ, PostgreSQL and Celery ...", end="", flush=True)
        began = time.monotonic()
        self.broker.wait_ready()
        self.celery = automations.start_worker(self.directory, self.broker)
        self.pg = Postgres(self.directory / "pg", pg_config, {"outbox_relay.amqp_url": self.broker.url(),
                                                              "outbox_relay.webhook_allowed_networks": "127.0.0.1/32"})
        self.pg.create().start()
        self.celery.wait_ready()
        print(f" {time.monotonic() - began:.0f} s")
        tracker.install(self.pg)
        self.pg.execute((HERE / "automations.sql").read_text(encoding="utf-8"))
        self.pg.execute("SELECT outbox.declare_queue('default', %s)", (QUEUE,))
        tracked = self.pg.value("SELECT count(*) FROM outbox.rules")
        print(f"  tracked {tracked} tables (demo/plane.sql); the relay publishes to the fanout exchange {EXCHANGE}\n")
        self.consumer = Consumer(self.broker, QUEUE)
        self.receiver = webhook.start(self.pg)

    def play(self):
        """Each step's events are printed with the time from its last commit to the consumer.
        False if an event did not arrive, or one that should not exist did."""
        right = True
        with self.pg.connect(user=tracker.OWNER, autocommit=False) as session:
            for sentence, sql, types in story.STEPS:
                session.execute(sql)
                session.commit()
                right &= self._show(sentence, types, time.time())
            sentence, sql = story.ROLLED_BACK
            session.execute(sql)
            session.rollback()
            right &= self._show(sentence, [], time.time())
        return right

    def _show(self, sentence, expected, committed):
        print(f"{BOLD}{sentence}{PLAIN}")
        found = self.consumer.wait_for(len(expected)) if expected else self.consumer.messages(0.5)
        for message in found:
            print_event(message, f"{max(0.0, message.arrived - committed) * 1000:6.1f} ms")
        right = sorted(message.event_type for message in found) == sorted(expected)
        if not right:
            print(f"      expected here: {', '.join(expected) or 'nothing'}", file=sys.stderr)
        return right

    def follow(self):
        psql = self.pg.bin / "psql"
        with live_console.running(self.pg, self.receiver, BOLD, PLAIN):
            print(KEPT.format(bold=BOLD, plain=PLAIN, psql=psql, pg_port=self.pg.port, url=self.broker.url(),
                              exchange=EXCHANGE))
            while True:
                for message in self.consumer.messages(1.0):
                    print_live(message, time.strftime("%H:%M:%S"))

    def end(self):
        for client in (self.reminders, self.consumer, self.celery, self.receiver):
            if client:
                client.close()
        for server in (self.pg, self.broker):
            if server:
                server.remove()


def show_progress(done: int, total: int) -> None:
    """Rewrites the line on a terminal; elsewhere, prints every tenth of the way."""
    if sys.stdout.isatty():
        print(f"\r  building the extension ... {done} of {total} files,", end="", flush=True)
    elif done * 10 // total > (done - 1) * 10 // total:
        print(f" {done * 100 // total}%", end="", flush=True)


def print_live(message, when):
    """The user may give the relay another format, or publish anything. That must not end the demo with its servers."""
    try:
        if live_console.is_from_the_user(message.envelope):
            print_event(message, when)
    except (ValueError, LookupError, TypeError, AttributeError):
        print(f"  {GREEN}{when}{PLAIN}  {message.event_type or '':<27} {message.body[:80].decode(errors='replace')}", flush=True)


def print_event(message, when):
    event = message.envelope
    print(f"  {GREEN}{when}{PLAIN}  {event['event_type']:<27} {DIM}{event['initiator_type']:<13}{PLAIN} {what_changed(event)}",
          flush=True)


def what_changed(event):
    """One line for a reader: the name of what there is, or the columns that changed."""
    payload = event["payload"] if isinstance(event["payload"], dict) else {}
    data, previous = payload.get("data"), payload.get("previous_attributes")
    if not isinstance(data, dict) or not isinstance(previous, dict):     # from outbox.emit(), or a rule's query
        return short(event["payload"])
    noise = ("updated_at", "updated_by_id", "edited_at")
    changes = [f"{column}: {short(old)} -> {short(data.get(column))}" for column, old in previous.items()
               if column not in noise]
    if changes:
        return ", ".join(changes)
    named = next((column for column in NAMES if data.get(column)), None)
    if named is None:
        return ", ".join(f"{column}: {short(value)}" for column, value in list(data.items())[:4])
    return f"{named}: {short(data[named])}" if named.endswith("_id") else short(data[named])


def short(value):
    if isinstance(value, list):
        return f"[{', '.join(short(item) for item in value)}]"
    text = "null" if value is None else str(value)
    if UUID.fullmatch(text):
        return text[:8] + "…"
    return text if len(text) <= 40 else text[:39] + "…"


def main():
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--keep", action="store_true", help="keep the servers running until Ctrl-C, and start a console")
    keep = arguments.parse_args().keep

    def interrupt(*_):
        raise KeyboardInterrupt

    signal.signal(signal.SIGTERM, interrupt)
    directory = Path(tempfile.mkdtemp(prefix="outbox_relay_demo."))
    directory.chmod(0o755)
    processes.own(directory)
    demo = Demo(directory)
    right = False
    try:
        demo.prepare()
        right = demo.play()
        print(f"\n{BOLD}Automations{PLAIN} (demo/automations.sql), with every work item event delivered twice")
        right &= automations.show(demo.pg, demo.celery)
        print(f"\n{BOLD}Webhook{PLAIN} (demo/webhook.py)")
        right &= webhook.show(demo.pg, demo.receiver)
        print(f"\n{BOLD}Consumer and scheduled event{PLAIN} (demo/reminders.py)")
        demo.reminders = reminders.Reminders(demo.pg)
        right &= demo.reminders.show()
        demo.consumer.wait_for(2)       # the broker has both events too, and --keep must not print them as the user's
        print(f"\n{BOLD}SELECT * FROM outbox.stats(){PLAIN}")
        print(demo.pg.psql("-x", "-c", "SELECT * FROM outbox.stats() WHERE relay = 'default'").rstrip())
        if keep:
            demo.follow()
        print(BY_HAND.format(bold=BOLD, plain=PLAIN))
    except KeyboardInterrupt:
        print("\nstopping")
    finally:
        demo.end()
        shutil.rmtree(directory, ignore_errors=True)
    return 0 if right else 1


if __name__ == "__main__":
    sys.exit(main())
