"""Valid options that would leave a receiver's copy wrong are reported, at the call or by outbox.health()."""

import json

from harness import roles
from harness.receiver import create_webhook, wait_webhook

TABLES = """
    CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE pair (a int, b int, PRIMARY KEY (a, b));
    SELECT outbox.track('t', '{"coalesce": true}'), outbox.track('pair');
    CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY);
    SELECT outbox.track(name, '{"entity": "shared", "coalesce": true}') FROM unnest('{a, b}'::regclass[]) AS name;
    CREATE TABLE slug (id int PRIMARY KEY, slug text); CREATE TABLE late (id int PRIMARY KEY DEFERRABLE);
    CREATE TABLE kept (id int PRIMARY KEY); CREATE TABLE nullable (id int PRIMARY KEY, code text UNIQUE);
    CREATE TABLE invalid (id int PRIMARY KEY, code text NOT NULL); CREATE UNIQUE INDEX unfinished ON invalid (code);
    UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'unfinished'::regclass;
    SELECT outbox.track(name, '{"entity_id": "code"}') FROM unnest('{nullable, invalid}'::regclass[]) AS name;
    SELECT outbox.track('slug', '{"entity_id": "slug"}'), outbox.track('late', '{"coalesce": false}'),
           outbox.track('kept', '{"verbs": {"delete": null}}');
    CREATE FUNCTION lines(event jsonb, destination text) RETURNS text LANGUAGE sql RETURN 'a'"""
MISTAKES = [
    *(({"requests": {"t.*": f"PUT /doc/{field}"}}, f"has {field}, which is sent literally")
      for field in ("<_id>", "$entity_id", "$(id)", "$1", "%s", "[id]")),
    ({"requests": {"t.deleted": "DELETE /doc/entity_id"}}, "the same DELETE for every row"),
    ({"requests": {"pair.deleted": "DELETE /{entity_id}"}}, "a composite key"),
    ({"body": "batch", "transform": "lines"}, "into a JSON array"),
    ({"mirror": True, "entities": "shared"}, "several tables"),
    *(({"mirror": True, "entities": table}, "when a row's key changes")
      for table in ("slug", "late", "kept", "nullable", "invalid")),
    ({"mirror": True, "entities": "pair"}, None),
    ({"mirror": True, "entities": "t", "requests": {"t.*": "POST /doc"}}, "no request of their own"),
    ({"mirror": True, "entities": "t", "requests": {"*": "PUT /{entity_id}", "*.truncated": "DELETE /all"}}, None),
    ({"requests": {"t.*": "POST /$batch?$top=1&filter[id]={entity_id}"}}, None)]


def test_a_likely_mistake_gets_one_warning(brokerless, receiver):
    brokerless.execute(TABLES)
    create_webhook(brokerless, receiver, "first")
    for number, (options, expected) in enumerate(MISTAKES):
        said = roles.warnings(brokerless, "postgres", "SELECT outbox.create_webhook(%s, %s, %s)",
                              (f"w{number}", receiver.url, json.dumps(options)))
        assert [str(expected) in each for each in said] == [True] * bool(expected), (options, said)
    brokerless.execute("SELECT outbox.pause_destination('webhook', 'first'); INSERT INTO t VALUES (1)")
    wait_webhook(brokerless, "first", "backlog = 1")
    brokerless.execute("SELECT outbox.skip_event('webhook', 'first', event_id::text) FROM outbox.event")
    wait_webhook(brokerless, "first", "dead = 1")       # an untried event gets the rules of a mirror in its turn
    older, replay = roles.warnings(brokerless, "postgres", """
        SELECT outbox.alter_webhook('first', '{"mirror": true, "entities": "t"}');
        SELECT outbox.replay('outbox.webhooks', '{"webhook": "first", "from": "beginning"}')""")
    assert "nothing will replace them" in older and "older states" in replay


def test_a_route_is_reported_until_one_of_its_deletes_finds_something(brokerless, receiver):
    receiver.answer = lambda request: int(request.path[-3:])
    create_webhook(brokerless, receiver, "w", requests={"a": "DELETE /a/{entity_id}", "b": "DELETE /b/{entity_id}"})
    steps = [*[("a", "404", False)] * 2, ("a", "404", True), ("b", "200", True), ("a", "200", False), *[("a", "404", False)] * 3]
    for number, (event_type, status, is_reported) in enumerate(steps, 1):
        brokerless.execute("SELECT outbox.emit(%s, '{}', 'thing', %s)", (event_type, status))
        wait_webhook(brokerless, "w", f"delivered = {number}")
        assert brokerless.execute("SELECT severity, detail FROM outbox.problems() WHERE problem ~ 'webhook'") == is_reported * [
            ("degraded", '1 of the webhooks in outbox.webhooks, such as "w": every DELETE for "a" has got status 404')]
