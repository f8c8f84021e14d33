"""Writers keep going while the second server and its source fail in every way.

The source is behind PgBouncer, and each second server starts from the manual's file. It delivers to RabbitMQ, to a consumer that
refuses one tenant's import, to a webhook that is down, and to one that has old dead letters.
"""

import json
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import psycopg
import pytest

from harness import roles, seeds, sql_edition
from harness.consumer import QueueReader
from harness.pgbouncer import pgbouncer
from harness.receiver import wait_webhook
from harness.sources import problems, wait_pull
from harness.waiting import wait_until

KEYS, QUEUE = 50, "everything"
TABLE = """CREATE TABLE counter (id int PRIMARY KEY, n int DEFAULT 0); SELECT outbox.track('counter');
           INSERT INTO counter VALUES (-1); TRUNCATE counter"""
IMPORT = "SELECT count(outbox.emit('import', '{}', 'row', n::text, workspace_id => 'bad')) FROM generate_series(1, %s::int) AS n"
RECEIVE = "SELECT to_jsonb(e) FROM outbox.receive('client', 1000, '100 ms') AS e"
DESTINATIONS = """    event_types: counter.*
    critical: true
  down: {{url: "{url}/down", event_types: counter.*, critical: true}}
relays:
  client: {{consumer: postgres}}
pulls:"""


class Trial:
    def __init__(self, source, broker, receiver, seed):
        self.source, self.broker, self.receiver, self.seed = source, broker, receiver, seed
        self.servers = []       # that the consumer asks
        self.losses = []        # their times
        self.is_repaired = False
        self.writes, self.done = threading.Event(), threading.Event()
        self.streams = {"RabbitMQ": [], "consumer": []}
        receiver.answer = self.answer

    def answer(self, request):
        if request.path == "/down":
            return 200 if self.is_repaired else 503
        return 400 if request.json["event_type"] == "counter.truncated" or request.json["entity_id"] == "-1" else 200

    def write(self, number):
        """Each transaction counts up two keys. Some commit late, so that IDs commit out of order, and some roll back."""
        chance = random.Random(self.seed + number)
        while not self.done.wait(0.1):
            with suppress(psycopg.OperationalError, psycopg.Rollback), self.source.connect(user="ann") as session:
                session.execute("SET synchronous_commit = off")
                while self.writes.is_set() and not self.done.is_set():
                    with session.transaction():
                        for key in sorted(chance.sample(range(1, KEYS + 1), 2)):
                            session.execute("UPDATE counter SET n = n + 1 WHERE id = %s", (key,))
                        time.sleep(chance.choice([0.005, 0.05, 0.15]))
                        if chance.random() < 0.1:
                            raise psycopg.Rollback

    def read_queue(self):
        reader = QueueReader(self.broker, QUEUE)
        while not self.done.is_set():
            for message in reader.read(0.2):
                self.streams["RabbitMQ"].append((time.time(), json.loads(message.body)))
        reader.close()

    def consume_batch(self, session):
        with session.transaction():
            events = [event for event, in session.execute(RECEIVE)]
            refused = [event["event_id"] for event in events if event["event_type"] == "import" and not self.is_repaired]
            taken = [event for event in events if event["event_type"] != "import" or self.is_repaired]
            self.streams["consumer"] += [(time.time(), event) for event in taken]
            if events:
                session.execute("SELECT outbox.ack_events('client', %s, %s, %s)",
                                ([event["event_id"] for event in taken], *((refused[0], "no") if refused else (None, None))))

    def consume(self, place):
        while not self.done.wait(0.1):
            for pg in self.servers[place:place + 1]:
                with suppress(psycopg.OperationalError, psycopg.errors.InternalError), pg.connect() as session:
                    while not self.done.is_set():
                        self.consume_batch(session)

    def arrivals(self):
        """For each destination, pairs of a time and an event."""
        webhooks = {name: [(request.at, request.json) for request in self.receiver.accepted(path)]
                    for name, path in (("webhook", "/hooks"), ("webhook that was down", "/down"))}
        return {name: list(stream) for name, stream in (self.streams | webhooks).items()}

    def wait_flowing(self):
        """Until the destinations that work have got an event from after this call."""
        since = self.source.value("SELECT max(n) FROM counter WHERE id = 1")
        wait_until(lambda: all(mirror_of(stream[-2000:]).get(1, 0) > since for name, stream in self.arrivals().items()
                               if "down" not in name), 600, "each destination has a new event")

    def lose(self, pg, expires=True):
        self.losses.append(time.time())
        pg.crash()
        if expires:     # which would take 20 seconds
            sql_edition.expire_lease(self.source)

    def wait_drained(self):
        self.writes.clear()
        time.sleep(0.5)
        wait_until(lambda: self.source.execute("""SELECT count(*) FROM (SELECT id FROM outbox.event UNION ALL
                                                  SELECT id FROM outbox.sql_edition_kept) AS e""") == [(2,)], 600,
                   "only the two dead letters are kept")


def counters_in(stream):
    return [(event["payload"]["data"]["id"], event["payload"]["data"]["n"], event["event_id"]) for _, event in stream
            if event["event_type"] not in ("import", "counter.truncated")]


def mirror_of(stream):
    mirror = {}
    for _, event in stream:
        if event["event_type"] == "counter.truncated":
            mirror.clear()
        elif event["event_type"] != "import":
            mirror[event["payload"]["data"]["id"]] = event["payload"]["data"]["n"]
    return mirror


def first_arrivals(stream):
    """An event of a change that a crash has taken back would be a second one with its number."""
    numbers = {}
    for key, n, _ in dict.fromkeys(counters_in(stream)):
        numbers.setdefault(key, []).append(n)
    return {key: seen for key, seen in numbers.items() if key > 0}


def ages_of_repeats(stream, losses):
    """For each event that came again, how long before a loss it had last been accepted."""
    accepted_at, ages = {}, []
    for at, event in stream:
        if earlier := accepted_at.get(event["event_id"]):
            ages.append(max(0, max(lost for lost in losses if lost < at) - earlier))
        accepted_at[event["event_id"]] = at
    return ages


@pytest.mark.parametrize("rounds, imported", [
    (1, 20), pytest.param(3, 40_000, marks=[pytest.mark.long, pytest.mark.timeout(3000)])])
def test_each_destination_gets_every_event_and_no_old_one_again(make_server, broker, receiver, tmp_path, note, rounds, imported):
    def new_server():
        return make_server(outbox_relay__amqp_url=broker.url(), outbox_relay__webhook_allowed_networks="127.0.0.1")

    def start(server):
        trial.servers = [sql_edition.start_from_file(server, file)]
        return server

    def copy_of(server, copy):
        copy.base_backup(server)
        (copy.data / "standby.signal").unlink()
        return copy

    def work():
        trial.wait_flowing()
        time.sleep(chance.uniform(11, 15) if rounds > 1 else 0)

    def crash_and_restart(pg):
        trial.lose(pg, expires=rounds == 1)
        start(pg)
        work()
        source.restart("immediate")
        work()

    def replace_and_return(old):
        """The old server then starts beside its successor."""
        trial.lose(old, expires=number != 1)
        successor = start(new_server())
        trial.wait_flowing()
        trial.servers.append(sql_edition.start_from_file(old, file))
        wait_pull(old, "state = 'waiting for lease'")
        work()
        old.remove()
        return successor

    def restore(backup, pg):
        trial.lose(pg)
        pg.remove()
        start(backup).resume_restored()
        work()
        return backup

    seed = seeds.chosen()
    chance, file = random.Random(seed), tmp_path / "outbox.yaml"
    source = sql_edition.install(sql_edition.stock_server(make_server))
    sql_edition.add_puller(source)
    trial = Trial(source, broker, receiver, seed)
    roles.run(source, "ann", TABLE)
    broker.declare(QUEUE)
    with pgbouncer(source, "relay", pool_size=4, login_retry=1) as port, ThreadPoolExecutor(8) as pool:
        file.write_text(sql_edition.file_of_manual(port, receiver.url).replace("pulls:", DESTINATIONS.format(url=receiver.url)))
        tasks = [*(pool.submit(trial.write, n) for n in range(3)), *(pool.submit(trial.consume, n) for n in range(2)),
                 pool.submit(trial.read_queue)]
        try:
            pg = start(new_server())
            wait_until(lambda: pg.value("""SELECT count(*) = 2 FROM outbox.webhook_delivery JOIN outbox.webhook USING (webhook_id)
                                            WHERE name = 'crm'"""))
            pg.execute("SELECT outbox.skip_event('webhook', 'crm', event_id::text) FROM outbox.event")
            wait_webhook(pg, "crm", "dead = 2")
            source.execute(f"INSERT INTO counter SELECT generate_series(1, {KEYS})")
            source.execute(IMPORT, (imported,))
            trial.writes.set()
            for number in range(rounds):
                work()
                earlier_source, backup = copy_of(source, make_server(shared_preload_libraries="")), copy_of(pg, new_server())
                crash_and_restart(pg)
                pg = restore(backup, replace_and_return(pg))

            trial.is_repaired = True
            pg.execute("SELECT outbox.resume_destination('webhook', 'down'), outbox.retry_now('relay', 'client')")
            trial.wait_drained()
            table = dict(source.execute("TABLE counter"))
            wait_until(lambda: all(mirror_of(stream) == table for stream in trial.arrivals().values()), 60, "equal mirrors")
            before_rewind = trial.arrivals()

            # The manual's repair of a source that went back.
            source.stop()
            earlier_source.port = earlier_source.settings["port"] = source.port
            trial.source = source = earlier_source.start()
            sql_edition.expire_lease(source)
            trial.writes.set()
            wait_until(lambda: "source went back" in problems(pg), 60)
            source.execute("SELECT outbox.backfill('counter')")
            trial.wait_drained()
            recovered = dict(source.execute("TABLE counter"))
            wait_until(lambda: all(mirror_of(stream[len(before_rewind[name]):]) == recovered
                                   for name, stream in trial.arrivals().items()), 60, "equal mirrors after the rewind")
        finally:
            trial.done.set()
        for task in tasks:
            task.result()
    broker.delete(queues=[QUEUE], exchanges=["outbox"])

    repeats = {name: ages_of_repeats(stream, trial.losses) for name, stream in before_rewind.items()}
    note(f"{sum(table.values())} changes and {imported} refused events, {len(trial.losses)} losses; SEED={seed}")
    for name, stream in before_rewind.items():
        note(f"{name}: {len(repeats[name])} repeats, accepted at most {max(repeats[name], default=0):.1f} s before a loss")
        assert first_arrivals(stream) == {key: list(range(n + 1)) for key, n in table.items()}, name
        imports = {event["event_id"] for _, event in stream if event["event_type"] == "import"}
        assert len(imports) == (0 if "webhook" in name else imported) and max(repeats[name], default=0) < 10, name
    assert pg.value("SELECT dead FROM outbox.webhooks WHERE name = 'crm'") == 2
