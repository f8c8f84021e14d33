"""The SQL in the README, the tutorial and the delivery guides runs as shown."""

import json

import pytest

from harness.consumer import read_queue
from harness.pages import DOCS, blocks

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
def pg(make_server, broker):
    server = make_server(outbox_relay__amqp_url=broker.url(), outbox_relay__webhook_allowed_networks="127.0.0.1").start()
    yield server
    server.remove()
    broker.delete(queues=[queue + suffix for queue in QUEUES for suffix in ("", ".dlq")],
                  exchanges=["outbox", "plane.event_stream", "search", "replay", *(f"{queue}.dlx" for queue in QUEUES)])


def test_the_readme_example_delivers_the_message_shown(pg, broker, receiver):
    pg.execute("CREATE TABLE issues (id int PRIMARY KEY, name text); INSERT INTO issues VALUES (42, 'Login fails')")
    run_page(pg, "../README.md", receiver)
    (shown,) = map(json.loads, examples("../README.md", "json"))
    (message,) = received(pg, broker, "events")
    assert {field: message.envelope[field] for field in shown} == shown
    assert receiver.wait(1)[0].json == message.envelope


def test_the_tutorial_delivers_its_events_and_its_binding_matches_every_delete(pg, broker):
    run_page(pg, "tutorial/getting-started.md")
    assert {message.event_type for message in received(pg, broker, "events")} == {
        "issues.created", "issues.deleted", "report.finished"}
    pg.execute("SELECT outbox.emit('workitem.comment.deleted', '{}')")
    assert [message.event_type for message in received(pg, broker, "events.deletes", "%.deleted")] == [
        "issues.deleted", "workitem.comment.deleted"]


@pytest.mark.parametrize("page", ["how-to/relays.md", "how-to/dead-letters.md", "how-to/monitoring.md",
                                  "how-to/operations.md", "reference/options.md", "how-to/consumers.md",
                                  "how-to/backfill.md", "how-to/schemas.md", "how-to/configuration.md",
                                  "how-to/transforms.md"])
def test_the_examples_of_a_guide_run(pg, page, receiver):
    pg.execute("CREATE EXTENSION outbox_relay")
    run_page(pg, page, receiver)
