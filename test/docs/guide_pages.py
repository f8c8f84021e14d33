"""The SQL in the README, the tutorial and the delivery guides runs as shown."""

import pytest

from harness.consumer import read_queue
from harness.pages import DOCS, blocks
from harness.receiver import create_webhook, wait_webhook

QUEUES = ("events", "events.deletes", "search", "billing", "replay", "automations")


def examples(page, wanted="sql"):
    return [code for language, code in blocks((DOCS / page).read_text(encoding="utf-8")) if language == wanted]


def run_page(pg, page, receiver=None):
    script = pg.directory / "examples.sql"
    assert examples(page)
    script.write_text("".join(examples(page)).replace("https://example.com", receiver.url if receiver else ""), encoding="utf-8")
    pg.psql("-f", str(script))


def received(pg, broker, queue, event_types="%"):
    """The queue's messages, once all events whose type matches the LIKE pattern have arrived."""
    rows = pg.execute("SELECT event_id::text FROM outbox.event WHERE event_type LIKE %s", (event_types,))
    return read_queue(broker, queue, {row[0] for row in rows}, 30)


@pytest.fixture
def fresh(make_server, broker):
    """A server that has never had a broker."""
    server = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start()
    yield server
    server.remove()
    broker.delete(queues=[queue + suffix for queue in QUEUES for suffix in ("", ".dlq")],
                  exchanges=["outbox", "plane.event_stream", "search", "replay", *(f"{queue}.dlx" for queue in QUEUES)])


@pytest.fixture
def pg(fresh, broker):
    fresh.set(outbox_relay__amqp_url=broker.url())
    return fresh


def run_sql(pg, sql):
    """The last row that psql prints."""
    script = pg.directory / "examples.sql"
    script.write_text(sql, encoding="utf-8")
    return pg.psql("-qAt", "-F", " | ", "-f", str(script)).splitlines()[-1]


def test_the_readme_example_needs_no_broker_and_its_events_are_delivered_later(fresh, broker, receiver):
    pg = fresh
    first, to_rabbitmq, to_webhook = examples("../README.md")
    assert [run_sql(pg, first) + "\n"] == examples("../README.md", "text")
    pg.set(outbox_relay__amqp_url=broker.url())
    pg.psql("-c", to_rabbitmq)
    run_sql(pg, to_webhook.replace("https://example.com", receiver.url))
    messages = received(pg, broker, "events")
    assert [message.envelope["payload"]["data"]["name"] for message in messages] == ["Login fails on Safari", "Login works again"]
    assert receiver.wait(1)[0].json == messages[1].envelope


def test_the_tutorial_delivers_without_a_broker_and_then_to_its_queues(fresh, broker):
    pg = fresh
    steps = examples("tutorial/getting-started.md")
    assert run_sql(pg, "".join(steps[:3])) in ("issues.created", "report.finished")
    assert pg.value("SELECT count(*) FROM received") == 2
    pg.set(outbox_relay__amqp_url=broker.url())
    run_sql(pg, "".join(steps[3:]))
    assert {message.event_type for message in received(pg, broker, "events")} == {
        "issues.created", "issues.deleted", "report.finished"}
    pg.execute("SELECT outbox.emit('workitem.comment.deleted', '{}')")
    assert [message.event_type for message in received(pg, broker, "events.deletes", "%.deleted")] == [
        "issues.deleted", "workitem.comment.deleted"]


@pytest.mark.parametrize("page", ["how-to/relays.md", "how-to/monitoring.md",
                                  "how-to/operations.md", "reference/options.md", "how-to/consumers.md",
                                  "how-to/backfill.md", "how-to/schemas.md", "how-to/configuration.md",
                                  "how-to/transforms.md"])
def test_the_examples_of_a_guide_run(pg, page, receiver):
    pg.execute("CREATE EXTENSION outbox_relay")
    run_page(pg, page, receiver)


def test_the_examples_on_dead_letters_deliver_one(pg, receiver):
    pg.execute("CREATE EXTENSION outbox_relay; CREATE TABLE issues (id int PRIMARY KEY); SELECT outbox.track('issues')")
    receiver.answer = lambda request: 400
    create_webhook(pg, receiver, "acme", retry_schedule=[1])
    pg.execute("INSERT INTO issues VALUES (42)")
    wait_webhook(pg, "acme", "dead = 1")
    receiver.answer = lambda request: 200
    run_page(pg, "how-to/dead-letters.md")
    assert receiver.wait(1)[0].json["entity_id"] == "42"
