"""The manual's recipe for replacing Debezium's outbox router, against the router itself."""

import json
import re
import uuid
from collections import defaultdict
from contextlib import closing

import pytest

from harness.debezium import JSON_CONVERTER, OUTBOX_ROUTER, Debezium
from harness.destinations import RealKafka
from harness.pages import blocks, section
from harness.waiting import wait_until

pytestmark = pytest.mark.kafka

PARTITIONS = 4
TYPES = ["Order", "customer.v2_eu-west"]
KEYS = ["", " ", "42", '"quoted"', "Zoë", "注文-7", "🛒", "é" * 255, *(f"key-{number}" for number in range(24))]
PAYLOADS = [
    '{"order": {"lines": [{"sku": "a", "tags": []}, {"sku": "b", "gift": null}], "paid": true}}',
    '{"big": 123456789012345678901234567890, "exact": 0.10000000000000000000010, "tiny": 1e-30, "huge": 1e40}',
    r'{"text": "Zoë 注文 🛒 \u00e9 \" \\ \n \u0001", "": {}}',
    '{"b":1,   "a":2, "b":3}', "[1, [2]]", '"text"', "7", "null", None,
    json.dumps([uuid.uuid5(uuid.NAMESPACE_OID, str(number)).hex for number in range(2000)]),     # stored out of line
]
ROWS = [(str(uuid.uuid4()), kind, key, "Changed", payload) for kind in TYPES for key in KEYS for payload in PAYLOADS]


def recipe(page, heading):
    return blocks(section(f"how-to/{page}.md", heading))[0][1]


def write(pg):
    """Of every two transactions, one deletes its row again. A rollback and an update must send nothing."""
    with pg.connect(autocommit=False) as session:
        session.execute("DELETE FROM outboxevent")
        for number, row in enumerate(ROWS):
            session.execute("INSERT INTO outboxevent VALUES (%s, %s, %s, %s, %s)", row)
            if number % 2:
                session.execute("DELETE FROM outboxevent WHERE id = %s", row[:1])
            session.commit()
        session.execute("INSERT INTO outboxevent VALUES (gen_random_uuid(), 'Order', '1', 'RolledBack', '{}')")
        session.rollback()
        session.execute("UPDATE outboxevent SET type = 'Updated' WHERE aggregateid = '42'")


def read(kafka):
    """Debezium's records and ours, each by topic and partition, in the order of their offsets."""
    theirs, ours = defaultdict(list), defaultdict(list)
    for topic in (f"outbox.event.{kind}" for kind in TYPES):
        for record in kafka.read(topic):
            (ours if "outbox-id" in record.fields else theirs)[topic, record.partition].append(record)
    return theirs, ours


def by_key(side):
    """Each key's IDs and values. Our order is per key, so the keys of a partition may interleave differently."""
    found = defaultdict(list)
    for (topic, partition), records in side.items():
        for record in records:
            found[topic, partition, record.key].append((record.fields["id"], record.body))
    return found


def switch(pg, debezium):
    """Follows the manual's steps, with its statements."""
    steps = re.findall(r"`((?:LOCK|SELECT) [^`]*)`", section("how-to/migrating.md", "### Switch without duplicates"))
    lock, position, message, confirmed, drop_slot = steps
    with pg.connect(autocommit=False) as session:
        session.execute(lock)
        lsn, = session.execute(position).fetchone()
        wait_until(lambda: pg.execute(message) and pg.value(confirmed.replace("POSITION", lsn)), 60, "Debezium has sent everything")
        debezium.close()
        session.execute(recipe("migrating", "## From Debezium's outbox").partition(";")[2].replace("'default'", "'kafka'"))
    wait_until(lambda: not pg.pids("walsender"))
    pg.execute(drop_slot)


@pytest.fixture
def pg(brokerless):
    """A server with Debezium's table, which is not adopted yet."""
    brokerless.set(wal_level="logical")
    brokerless.restart()
    brokerless.execute(recipe("migrating", "## From Debezium's outbox").split("SELECT")[0])
    return brokerless


def test_after_the_switch_the_same_rows_make_the_same_records(pg, real_kafka, note):
    kafka = RealKafka(real_kafka)
    for kind in TYPES:
        kafka.create_topic(f"outbox.event.{kind}")
    pg.execute(recipe("kafka-redis", "## Kafka").replace("kafka1,kafka2", real_kafka.address()))
    with closing(Debezium(pg.directory / "connect", pg, real_kafka, {"debezium": OUTBOX_ROUTER})) as debezium:
        debezium.start()
        write(pg)
        switch(pg, debezium)
    write(pg)
    pg.execute("CALL outbox.drain_destination('relay', 'kafka')")

    theirs, ours = read(kafka)
    assert sum(map(len, theirs.values())) == len(ROWS) and len(theirs) == PARTITIONS * len(TYPES)

    # The one difference in values: for a NULL payload, Debezium sends no value and we send JSON's null.
    expected = by_key(theirs)
    assert {row_id for records in expected.values() for row_id, body in records if body is None} == {
        row[0] for row in ROWS if row[-1] is None}
    assert by_key(ours) == {key: [(row_id, body or b"null") for row_id, body in records] for key, records in expected.items()}

    def headers(side):
        return {name for records in side.values() for record in records for name in record.fields}

    assert {name for name in headers(theirs) - headers(ours) if not name.startswith("__debezium.context.")} == set()
    assert {record.fields["type"] for records in ours.values() for record in records} == {"Changed"}
    note(f"{len(ROWS)} records on each side, in {len(theirs)} partitions")


@pytest.mark.long
def test_with_the_json_converter_debezium_quotes_keys_and_values_so_partitions_differ(pg, real_kafka):
    kafka = RealKafka(real_kafka)
    settings = OUTBOX_ROUTER | {"transforms.outbox.route.topic.replacement": kafka.route}
    for part in "key", "value":
        settings |= {f"{part}.converter": JSON_CONVERTER, f"{part}.converter.schemas.enable": "false"}
    kafka.attach(pg, body="payload")
    pg.execute("SELECT outbox.adopt('outboxevent')")
    with closing(Debezium(pg.directory / "connect", pg, real_kafka, {"debezium": settings})) as debezium:
        debezium.start()
        pg.execute("""INSERT INTO outboxevent SELECT gen_random_uuid(), 'Order', i, 'Paid', '{"a": 1}'
                        FROM generate_series(1, 50) AS i""")
        wait_until(lambda: len(kafka.read(kafka.route)) == 100, 60)

    theirs, ours = {}, {}
    for record in kafka.read(kafka.route):
        (ours if "outbox-id" in record.fields else theirs)[record.fields["id"]] = record
    assert {row_id: (json.loads(record.key), json.loads(record.body)) for row_id, record in theirs.items()} == {
        row_id: (record.key, record.body.decode()) for row_id, record in ours.items()}
    assert any(record.partition != ours[row_id].partition for row_id, record in theirs.items())
