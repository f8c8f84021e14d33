"""The SQL in the README, the tutorial and the delivery guides runs as shown."""

import subprocess
import sys
from contextlib import contextmanager

import psycopg
import pytest

from harness import processes
from harness.consumer import read_queue
from harness.pages import DOCS, blocks, examples, run_page, run_sql
from harness.receiver import create_webhook, wait_webhook
from harness.waiting import wait_until

QUEUES = ("events", "events.deletes", "search", "billing", "replay", "automations", "receipts", *(f"work.{n}" for n in range(1, 5)))
TUTORIAL = "tutorial/getting-started.md"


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
                  exchanges=["outbox", "app.events", "search", "replay", "work", *(f"{queue}.dlx" for queue in QUEUES)])


@pytest.fixture
def pg(fresh, broker):
    fresh.set(outbox_relay__amqp_url=broker.url())
    return fresh


def parked_once_at_rest(pg):
    """Plays a slow reader, who lets the relay `default` do all that it can before the next step."""
    return wait_until(lambda: pg.execute("SELECT parked FROM outbox.stats() WHERE relay = 'default'"
                                         " AND (state = 'paused' OR state = 'idle' AND backlog = 0)"))[0][0]


@pytest.mark.core
def test_the_readme_example_needs_no_broker_and_its_events_are_delivered_later(fresh, broker, receiver):
    pg = fresh
    first, to_rabbitmq, to_webhook = examples("../README.md")
    (event,) = examples("../README.md", "text")
    assert run_sql(pg, first, "-qAt", "-F", " | ").endswith(event + "1\n")
    pg.set(outbox_relay__amqp_url=broker.url())
    assert parked_once_at_rest(pg) == 1
    pg.psql("-c", to_rabbitmq)
    run_sql(pg, to_webhook.replace("https://example.com", receiver.url))
    messages = received(pg, broker, "events")
    assert [message.envelope["payload"]["data"]["name"] for message in messages] == ["Login fails on Safari", "Login works again"]
    assert receiver.wait(1)[0].json == messages[1].envelope


@contextmanager
def example_receiver(port):
    """Yields a function that returns its next line."""
    script = DOCS.parent / "examples/consumers/webhook_receiver.py"
    with subprocess.Popen(["timeout", "60", sys.executable, script, str(port)], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert "Listening" in process.stdout.readline()
            yield process.stdout.readline
        finally:
            process.terminate()


def steps_with_rabbitmq():
    """The statements and the setting of the tutorial's last sections, in the order of the page."""
    text = (DOCS / TUTORIAL).read_text(encoding="utf-8").partition("## 6. Add RabbitMQ")[2]
    return [line for language, code in blocks(text) for line in code.splitlines()
            if language == "sql" or line.startswith("outbox_relay.amqp_url")]


@pytest.mark.parametrize("reader", ["slow", "fast"])
def test_the_tutorial_recovers_a_webhook_and_then_delivers_to_its_queues(make_server, fresh, broker, reader):
    def run(*steps):
        printed = run_sql(pg, "".join(steps).replace(":8000", f":{port}"))
        assert "null" not in printed and max(map(len, printed.splitlines())) < 160, printed

    pg, port = make_server().start(), processes.free_port()
    track, create, change, grant, retry, *_ = examples(TUTORIAL)
    first_event, last_result = examples(TUTORIAL, "text")
    with example_receiver(port) as next_line:
        run(track, create)
        assert next_line() == first_event
        wait_webhook(pg, "first", "delivered = 1")      # the receiver prints an event before it responds
    run(change, grant)
    wait_webhook(pg, "first", "state = 'failing' AND backlog = 2")
    with example_receiver(port) as next_line:
        run("SET ROLE operator;", retry)
        assert "Safari 17" in next_line() and "works again" in next_line()
        for step in (steps := steps_with_rabbitmq()):
            if step.startswith("outbox_relay."):
                pg.set(outbox_relay__amqp_url=broker.url())
            else:
                run(step)
            if reader == "slow":
                assert parked_once_at_rest(pg) == 0, step
    assert parked_once_at_rest(pg) == 0
    assert pg.psql("-c", steps[-1]).split() == last_result.split()
    assert [message.event_type for message in received(pg, broker, "events")] == [
        "issues.created", *["issues.updated"] * 3, "issues.deleted"]
    pg.execute("SELECT outbox.emit('workitem.comment.deleted', '{}')")
    assert [message.event_type for message in received(pg, broker, "events.deletes", "%.deleted")] == [
        "issues.deleted", "workitem.comment.deleted"]


def test_the_recipes_for_scheduling_make_one_reminder_and_one_event_for_the_edits(brokerless):
    run_page(brokerless, "how-to/scheduling.md")
    released = "SELECT event_type, entity_id FROM outbox.event WHERE event_type NOT LIKE 'pages.%' ORDER BY 1"
    wait_until(lambda: len(brokerless.execute(released)) >= 2 and not brokerless.execute("TABLE outbox.scheduled"))
    assert brokerless.execute(released) == [("page.settled", "1"), ("task.due_soon", "1")]
    brokerless.execute("CREATE ROLE app LOGIN; GRANT ALL ON tasks TO app; GRANT USAGE ON SCHEMA outbox TO app;"
                       " GRANT EXECUTE ON FUNCTION outbox.schedule, outbox.unschedule TO app")
    postpone = "UPDATE tasks SET due_at = due_at + '1 week' WHERE id = 1"
    with brokerless.connect(user="app") as app:
        for session in app, brokerless, app:
            session.execute(postpone)
        assert brokerless.execute("SELECT key FROM outbox.scheduled, tasks WHERE deliver_at = due_at - interval '1 day'") == [
            ("remind/1",)]
        assert app.execute("SELECT has_function_privilege('remind()', 'EXECUTE')").fetchone() == (False,)
        brokerless.execute("ALTER FUNCTION remind SECURITY INVOKER")
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="SECURITY DEFINER"):
            app.execute(postpone)


def test_the_tour_serves_four_purposes_with_one_table(pg, broker, receiver):
    page = "tutorial/use-cases.md"
    with broker.connect() as connection:
        channel = connection.channel()
        channel.queue_declare("receipts", durable=True)
        assert run_page(pg, page, "-qAt", "-F", " | ", receiver=receiver).endswith(*examples(page, "text"))
        pg.execute("CALL outbox.drain_destination('relay', 'default')")
        tasks = [channel.basic_get("receipts", auto_ack=True)[1] for _ in range(2)]
    assert [task and task.headers["task"] for task in tasks] == ["shop.send_receipt", None]
    assert receiver.wait(2, "/orders/_doc/1")[1].json == {"id": 1, "workspace_id": 7, "state": "paid"}
    assert [request.json["event_type"] for request in receiver.wait(2, "/hooks")] == ["orders.created", "orders.updated"]


@pytest.mark.parametrize("page", ["how-to/relays.md", "how-to/monitoring.md",
                                  "how-to/operations.md", "reference/options.md",
                                  "how-to/backfill.md", "how-to/event-schemas.md", "how-to/copy-configuration.md",
                                  "how-to/transforms.md", "how-to/consumers.md"])
def test_the_examples_of_a_guide_run(pg, page, receiver):
    pg.execute("CREATE EXTENSION outbox_relay")
    run_page(pg, page, receiver=receiver)


def test_the_checklist_ends_healthy_and_its_roles_can_do_their_work(brokerless):
    pg = brokerless
    work = {"app": "SELECT outbox.emit('order.paid', '{}')", "oncall": "SELECT count(*) FROM outbox.dead_letters",
            "backup": "SELECT count(*) FROM outbox.webhook", "prometheus": "SELECT outbox.metrics()"}
    pg.execute("".join(f"CREATE ROLE {role};" for role in work))
    assert run_page(pg, "how-to/going-live.md", "-qAt").endswith("ok|{}\n")
    for role, statement in work.items():
        run_sql(pg, f"SET ROLE {role}; {statement}")


def test_the_examples_on_dead_letters_deliver_one(pg, receiver):
    pg.execute("CREATE EXTENSION outbox_relay; CREATE TABLE issues (id int PRIMARY KEY); SELECT outbox.track('issues')")
    receiver.answer = lambda request: 400
    create_webhook(pg, receiver, "acme", retry_schedule=[1])
    pg.execute("INSERT INTO issues VALUES (42)")
    wait_webhook(pg, "acme", "dead = 1")
    receiver.answer = lambda request: 200
    run_page(pg, "how-to/dead-letters.md")
    assert receiver.wait(1)[0].json["entity_id"] == "42"
