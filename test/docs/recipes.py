"""Each recipe of the manual that creates a destination delivers an event and ends healthy, on a new database with a broker.

The test does what a reader would: it also runs a statement that a notice suggests.
"""

import json
import re
from contextlib import ExitStack, closing

import pytest

from harness.destinations import MockKafka, Redis
from harness.index_gateway import BulkIndex
from harness.pages import DOCS, blocks, sections
from harness.sqs import Sqs
from harness.waiting import wait_until

# The tutorials and the README have tests of their own, and so has Citus, which needs a cluster.
RECIPES = {f"{page.stem}: {text.splitlines()[0].lstrip('# ')}": sql
           for page in sorted((DOCS / "how-to").glob("*.md")) if page.stem != "citus"
           for text in sections(f"how-to/{page.name}")
           if re.search(r"create_(relay|webhook|inbox)\(|declare_queue\(",
                        sql := "".join(code for language, code in blocks(text) if language == "sql"))}
RECIPES["webhooks: Verify requests"] = RECIPES["webhooks: Webhooks"] + RECIPES["webhooks: Verify requests"]
QUICK = "celery: Celery tasks", "handlers: Handlers", "handlers: Inboxes"
EVENTS = "INSERT INTO issues VALUES (1, 'a'); SELECT outbox.emit('order.paid', '{}', 'order', '7', workspace_id => '7')"


def point_at_own_servers(sql, request, stack, pg, broker, receiver):
    def options(destination):
        return ", ".join(f"{name} '{value}'" for name, value in stack.enter_context(closing(destination)).server_options().items())

    def login(server, destination):
        return (f"CREATE USER MAPPING FOR PUBLIC SERVER {server}"
                f" OPTIONS (user '{destination.user}', password '{destination.password}');")

    if "protocol 'kafka'" in sql:
        return sql.replace("host 'kafka1,kafka2');", f"{options(kafka := MockKafka())}); {login('kafka', kafka)}")
    if "protocol 'redis'" in sql:
        sql = sql.replace("host 'redis1');", f"{options(redis := Redis(pg.directory))}); {login('redis', redis)}")
        redis.client.execute_command("ACL SETUSER", redis.user, "+info", "+config|get")
    if "protocol 'sqs'" in sql:
        sql = sql.replace("region 'eu-west-1'", options(sqs := Sqs(request.getfixturevalue("moto"))))
        sql = sql.replace("AKIA...", sqs.user).replace("'secret'", f"'{sqs.password}'").replace("events.fifo", sqs.route)
    sql = sql.replace("host 'mq1,mq2', vhost 'search', tls 'on'", f"host '127.0.0.1', port '{broker.port}'")
    sql = sql.replace("user 'relay', password 'secret'", "user 'guest', password 'guest'")
    index, token = BulkIndex(), json.dumps({"access_token": "t"}).encode()
    receiver.answer = lambda each: index.answer(each) if "_bulk" in each.path else (200, {}, token)
    return re.sub(r"https://example\.com|http://localhost:\d+", receiver.url, sql)


@pytest.mark.parametrize("name", [name if name in QUICK else pytest.param(name, marks=pytest.mark.long) for name in RECIPES])
def test_a_recipe_ends_healthy(request, start_installed, broker, receiver, name):
    def is_delivered():
        if '"consumer"' in sql:
            pg.execute("SELECT outbox.ack_events('search', ARRAY(SELECT event_id FROM outbox.receive('search', wait => '0')))")
        return pg.value("SELECT bool_and(coalesce(backlog, 0) = 0 AND state NOT IN ('starting', 'connecting'))"
                        " FROM outbox.destinations")

    pg = start_installed(outbox_relay__amqp_url=broker.url(), outbox_relay__webhook_allowed_networks="127.0.0.1")
    pg.execute("CREATE TABLE issues (id int PRIMARY KEY, name text); SELECT outbox.track('issues')")
    hints = []
    with ExitStack() as stack, pg.connect() as session:
        sql = point_at_own_servers(RECIPES[name], request, stack, pg, broker, receiver)
        queues = [broker.declare("celery", exchange=None)]      # as a Celery worker does
        session.add_notice_handler(lambda notice: hints.append(notice.message_hint or ""))
        session.execute(sql)
        queues += [key for key, in pg.execute("SELECT queue FROM outbox.declared_queue")]
        stack.callback(broker.delete, queues=[*queues, *(f"{queue}.dlq" for queue in queues)],
                       exchanges=["outbox", "search", "work", "shipping", "billing", "mail", *(f"{queue}.dlx" for queue in queues)])
        stack.callback(pg.stop)
        if "force_drop_relay" not in sql:
            for statement in {found for hint in hints for found in re.findall(r"SELECT outbox\.\w+\('default'\)", hint)}:
                session.execute(statement)
        session.execute(EVENTS.partition(";")[2] if "order.*" in sql else EVENTS)
        wait_until(is_delivered, 20)
        assert pg.execute("SELECT * FROM outbox.health()") == [("ok", [])]


@pytest.mark.server(bound=False)
@pytest.mark.parametrize("remedy", ["advice", "prune"])
def test_a_default_relay_that_only_parks_copies_can_be_removed(stage, remedy):
    pg = stage.pg
    stage.broker.declare("celery", exchange=None)
    pg.execute(RECIPES["celery: Celery tasks"].splitlines()[0])
    stage.write(3)
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.parked") == 3 and stage.broker.depth("celery") == 3)
    if remedy == "advice":
        pg.execute("SELECT " + re.search(r"outbox\.\w+\('default'\)", pg.value("SELECT detail FROM outbox.problems()")).group())
    else:
        notices = []
        with pg.connect() as session:
            session.add_notice_handler(lambda notice: notices.append(notice.message_primary))
            session.execute("SELECT outbox.apply_config(outbox.export_config() #- '{relays,default}', prune => true)")
        assert notices == ['dropping relays."default" discards 3 parked or dead events']
    stage.broker.delete(queues=["celery"])
    assert pg.execute("SELECT * FROM outbox.health()") == [("ok", [])]


@pytest.mark.server(bound=False)
def test_the_advice_for_a_celery_queue_is_to_start_the_worker(stage):
    stage.pg.execute(RECIPES["celery: Celery tasks"])
    stage.write(1)
    wait_until(lambda: "start the worker that declares it" in str(stage.pg.execute("SELECT detail FROM outbox.problems()")))
