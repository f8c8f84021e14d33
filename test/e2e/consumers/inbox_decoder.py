"""An inbox remembers IDs and keys across an upgrade, so its decoder must agree with the one in SQL of release 1.6."""

import gzip
import json
import random
import re

import pytest

from harness import handlers, releases, seeds
from harness.handlers import create_inbox, wait_inbox
from harness.memory import PeakMemory
from harness.waiting import wait_until

RAW = re.compile(r'"RAW:([^"]*)"')
SCALARS = [None, True, "", "a", 'é "😀"\n', 7, -1.5, "RAW:123456789012345678901234567890", "RAW:1.50", "RAW:1e3", "RAW:-0.0",
           "RAW:0.123456789012345678901234567890", "RAW:12E-3"]
HEADERS = {"outbox-id": ["9", "7"], "outbox-batch": ["2"], "outbox-key-hash": ["5", " 6", "x"],
           "outbox-depth": [1, "2", "99999999999"],
           "entity-type": ["thing"], "entity-id": [1, "é"], "workspace-id": ["w"], "initiator-type": ["SYSTEM"],
           "nested": [{"a": [1]}],
           "flag": [True], "large": [2 ** 40]}
ID_HEADERS = ["outbox-message-id", "X-Key", "x-key", "X-Message-Id", "event_id", "ce-id"]
CLOUD_HEADERS = {"ce-specversion": "1.0", "ce-type": "a.b", "cloudEvents_source": "/s", "cloudEvents:subject": "1"}


class Messages:
    def __init__(self, rng):
        self.rng, self.count = rng, 0

    def id(self):
        """Mostly a new one, because the inbox drops duplicates."""
        self.count += 1
        return self.rng.choice([f"id {self.count}", f"id {self.count}", self.count, f"RAW:{self.count}{'0' * 29}.10",
                                {"b": 1, "a": self.count},
                                "", None])

    def value(self):
        return self.rng.choice([*SCALARS, [1, {"z": "RAW:1.0", "a": None}], {"bb": 1, "c": [2]}])

    def some(self, members, share=0.5):
        return {name: value for name, value in members.items() if self.rng.random() < share}

    def envelope(self):
        return {"event_id": self.id(), "event_type": "a.b", "payload": self.value()} | self.some({
            "id": self.rng.choice((9, 7)), "entity_type": "thing", "entity_id": self.value(),
            "key_hash": self.rng.choice((3, "4", None)),
            "headers": self.rng.choice((None, {"outbox-depth": 3}, {"outbox-message-id": self.id()})), "order": self.order()})

    def cloud_event(self):
        return {"specversion": "1.0", "id": self.id()} | self.some({
            "type": "a.b", "source": self.value(), "subject": self.value(), "data": self.value(), "data_base64": "AA==",
            "sequence": "9",
            "partitionkey": self.value(), "outboxepoch": 1, "time": "2027-01-01T00:00:00Z", "entitytype": "thing"})

    def order(self):
        return self.some({"ids": [self.id()], "customer": self.value()}, 0.8)

    def other(self):
        return self.rng.choice([self.value(),
                                self.some({"order": self.order(), "event_id": self.id(), "event_type": self.value()})])

    def next(self):
        """Returns the body and the properties."""
        kinds = [self.envelope, self.cloud_event, self.other]
        body = self.rng.choice(kinds)() if self.rng.random() < 0.7 else [self.rng.choice(kinds[:2] * 5 + kinds)() for _ in range(3)]
        text = RAW.sub(r"\1", json.dumps(body, ensure_ascii=self.rng.random() < 0.5, indent=self.rng.choice((None, 1))))
        self.count += 1
        headers = (self.some({name: self.rng.choice(values) for name, values in HEADERS.items()}, 0.2)
                   | self.some({name: f"{name} {self.count}" for name in ID_HEADERS}, 0.15) | self.some(CLOUD_HEADERS, 0.1))
        properties = self.some({"message_id": f"m{self.count}", "type": "t.u",
                                "timestamp": self.rng.choice((1_800_000_000, 10 ** 12))}, 0.7)
        return (self.rng.choice([text] * 20 + [text[:-1], "\ufeff" + text]) + " \n").encode(), properties | {"headers": headers}


def expected_rows(pg, queue, messages, options):
    """What release 1.6 made of the messages: (message_id, event, what identifies the key, depth), or the error."""
    script = releases.file_of("1.6", "sql/extension/46_inbox_formats.sql")
    # It took an empty outbox-message-id for an ID, and so dropped each further such message as a duplicate.
    script = script.replace("coalesce(message_id, given_id", "coalesce(nullif(message_id, ''), given_id")
    pg.execute("CREATE SCHEMA old;" + script[script.index("-- Compression is recognized"):].replace("outbox.", "old.")
               .replace("old_relay.", "outbox_relay."))
    rows, seen = [], set()
    for body, properties in messages:
        headers = {name: json.dumps(value).strip('"') if not isinstance(value, str) else value
                   for name, value in properties["headers"].items() if not isinstance(value, dict)}
        decoded = pg.execute("""SELECT message_id, event::text, key_hash, event ->> 'entity_type', ordering_key,
                                       coalesce(depth, 0), error
                                  FROM old.decode_message(%s, %s, string_to_array(%s, '.'), string_to_array(%s, '.'))""",
                             (body, json.dumps(properties | options
                                               | {"headers": headers, "size": len(body), "routing_key": queue}),
                              options.get("id_path"), options.get("key_path")))
        if decoded[-1][-1]:
            rows.append(decoded[-1][-1])
            continue
        for message_id, event, key_hash, entity_type, key, depth, _ in decoded:
            if message_id not in seen:
                seen.add(message_id)
                rows.append((message_id, event, key_hash if key_hash is not None or key is None else (entity_type or "", key),
                             depth))
    return rows


@pytest.mark.parametrize("options", [{}, {"id_path": "order.ids.-1", "key_path": "order.customer", "id_header": "X-Key",
                                          "include_headers": True}],
                         ids=["defaults", "paths"])
def test_the_decoder_agrees_with_that_of_1_6(stage, publish, options, note):
    pg, seed = stage.pg, seeds.chosen()
    generator = Messages(random.Random(seed))
    messages = [generator.next() for _ in range(400)]
    pg.execute(handlers.SCHEMA + "CREATE FUNCTION app.refuse(jsonb) RETURNS void LANGUAGE plpgsql AS 'BEGIN RAISE ''no''; END'")
    for body, properties in messages:
        publish(body, **properties)
    create_inbox(pg, stage.queue, handler="app.refuse", **options)
    expected = expected_rows(pg, stage.queue, messages, options)
    wait_inbox(pg, f"received = {len(messages)}")
    rows = pg.execute("SELECT message_id, event::text, key_hash, depth, last_error FROM outbox.inbox_parked ORDER BY id")
    hashes = {}
    for (message_id, event, key_hash, depth, error), wanted in zip(rows, expected, strict=True):
        if isinstance(wanted, str):
            assert (event, error) == (None, wanted), f"seed {seed}"
        else:
            assert (message_id, event, depth) == (*wanted[:2], wanted[3]), f"seed {seed}"
            assert key_hash == (hashes.setdefault(wanted[2], key_hash) if isinstance(wanted[2], tuple)
                                else wanted[2]), f"seed {seed}"
    assert len(set(hashes.values()) - {None}) == len(hashes) > 5
    dead = sum(row[1] is None for row in rows)
    note(f"seed {seed}: {len(rows) - dead} events and {dead} dead letters agree")


def test_deep_nesting_makes_a_dead_letter(stage, publish):
    """At about 14,425 levels, the parser has enough stack for the body, but not for the envelope."""
    stage.pg.execute(handlers.SCHEMA)
    for levels in 100_000, 14_425:
        publish(b"[" * levels + b"]" * levels, message_id=str(levels))
    publish({"n": 1}, message_id="behind")
    create_inbox(stage.pg, stage.queue)
    handlers.assert_exact(stage.pg, 1)
    wait_until(lambda: stage.pg.execute("SELECT message_id, state, last_error FROM outbox.inbox_parked") == [
        (levels, "dead", "message is nested more than 1000 levels deep") for levels in ("100000", "14425")], 10)


@pytest.mark.long
def test_small_messages_that_inflate_and_die_take_little_memory(stage, publish):
    stage.pg.execute(handlers.SCHEMA)
    body = gzip.compress(json.dumps({"text": "x" * 8_000_000}).encode())
    for _ in range(60):
        publish(body)       # without an ID
    create_inbox(stage.pg, stage.queue)
    memory = PeakMemory(wait_until(lambda: stage.pg.pids("outbox_relay inbox"))[0])
    wait_inbox(stage.pg, "dead = 60")
    assert memory.finish() < 200 * 2 ** 20
