"""The option "mirror": newer events replace failed ones, and a TRUNCATE is ordered with the rows."""

import json
import threading

import pytest

from harness import roles
from harness.receiver import alter_webhook, create_webhook, wait_webhook
from harness.waiting import wait_until

SCHEMA = """
    CREATE TABLE t (id int PRIMARY KEY, name text, team int DEFAULT 1, workspace_id int DEFAULT 1);
    CREATE TABLE other (LIKE t INCLUDING ALL);
    SELECT outbox.track('t', '{"ordering_key": "team", "verbs": {"truncate": "emptied"}}');
    CREATE FUNCTION label(event jsonb, destination text) RETURNS SETOF text LANGUAGE sql AS $$
        SELECT CASE name WHEN 'error' THEN name::int::text ELSE nullif(name, 'skip') END
          FROM string_to_table(CASE WHEN event ->> 'event_type' ~ 'deleted|emptied' THEN event ->> 'event_type'
                                    ELSE event #>> '{payload,data,name}' END, '+') AS name $$"""


@pytest.fixture
def pg(brokerless, receiver):
    brokerless.execute(SCHEMA)
    receiver.answer = lambda request: 400 if b"bad" == request.body else 200
    create_webhook(brokerless, receiver, "w", mirror=True, critical=True, transform="label", retry_schedule=[3600])
    return brokerless


def accepted(receiver):
    return [request.body.decode() for request in receiver.accepted()]


def write(pg, sql, then):
    pg.execute(sql)
    wait_webhook(pg, "w", then, 20)


def give_up(pg, dead):
    write(pg, "SELECT outbox.skip_event('webhook', 'w', message_id::text) FROM outbox.webhook_delivery WHERE attempts > 0",
          f"dead = {dead}")


RESEND = "SELECT outbox.resend('webhook', 'w', event_id) FROM outbox.dead_letters"


@pytest.mark.parametrize("is_dead", [False, True])
@pytest.mark.core("False")
def test_a_correction_and_a_delete_replace_refused_events_of_their_own_rows(pg, receiver, is_dead):
    write(pg, "INSERT INTO t VALUES (1, 'bad'), (2, 'error'), (3, 'bad')", "failed = 3")
    if is_dead:
        give_up(pg, 3)
    write(pg, "UPDATE t SET name = 'good', team = 2, workspace_id = 2 WHERE id = 1; DELETE FROM t WHERE id = 2",
          "(delivered, replaced, backlog + dead) = (2, 2, 1)")
    assert sorted(accepted(receiver)) == ["good", "t.deleted"]
    assert pg.value("""SELECT array_agg(t.state ORDER BY entity_id) FROM outbox.event, outbox.trace_event(event_id) AS t
                        WHERE event_type = 't.created' AND kind = 'webhook'""") == [
        "replaced", "replaced", "dead" if is_dead else "parked"]


def test_nothing_is_replaced_by_a_skipped_replayed_or_emitted_event(pg, receiver):
    write(pg, "INSERT INTO t VALUES (1, 'old'); UPDATE t SET name = 'bad+part'", "(delivered, failed) = (1, 1)")
    write(pg, "UPDATE t SET name = 'skip'", "(filtered, backlog, failed) = (1, 2, 2)")
    give_up(pg, 2)
    write(pg, """SELECT outbox.replay('outbox.webhooks', '{"webhook": "w", "from": "beginning", "event_types": "t.created"}');
                 SELECT outbox.emit('t.commented', '{"data": {"name": "comment"}}', 't', '1')""",
          "(delivered, dead, replaced) = (3, 2, 0)")
    write(pg, "UPDATE t SET name = 'a+b'; UPDATE t SET name = 'skip'", "(backlog, dead, replaced) = (0, 0, 2)")
    assert accepted(receiver)[3:] == ["a", "b"]


def test_refused_rows_do_not_disable_a_mirror(pg, receiver):
    alter_webhook(pg, "w", retry_schedule=[1])
    write(pg, "INSERT INTO t VALUES (1, 'bad'), (2, 'bad')", "failed >= 4")
    write(pg, "UPDATE t SET name = 'good'", "(delivered, state) = (2, 'active')")


def test_an_open_resend_holds_only_its_row_and_brings_back_no_older_state(pg, receiver):
    write(pg, "INSERT INTO t VALUES (1, 'bad')", "failed = 1")
    give_up(pg, 1)
    receiver.answer = lambda request: 200
    with pg.connect() as operator, operator.transaction():
        operator.execute(RESEND)
        write(pg, "UPDATE t SET name = 'good'; INSERT INTO t VALUES (2, 'other')", "(delivered, backlog) = (1, 1)")
    wait_webhook(pg, "w", "backlog + dead = 0")
    assert accepted(receiver) in (["other", "bad", "good"], ["other", "good"])


def test_a_truncate_waits_for_earlier_requests_and_holds_later_rows_of_its_type(pg, receiver):
    release, refused = threading.Event(), {b"bad", b"t.emptied"}
    receiver.answer = lambda request: 400 if request.body in refused else (request.body != b"slow" or release.wait(30)) and 200
    write(pg, "SELECT outbox.track('other'); INSERT INTO t VALUES (1, 'bad'), (2, 'a'), (3, 'a')", "(delivered, failed) = (2, 1)")
    pg.execute("INSERT INTO t VALUES (4, 'slow')")
    wait_until(lambda: receiver.requests[-1].body == b"slow")
    write(pg, "TRUNCATE t; INSERT INTO t VALUES (4, 'new'), (5, 'new'); INSERT INTO other VALUES (1, 'other')", "delivered = 3")
    assert b"t.emptied" not in [request.body for request in receiver.requests]
    release.set()
    wait_webhook(pg, "w", "(delivered, failed, replaced, backlog) = (4, 2, 1, 3)")
    pg.restart()
    write(pg, "INSERT INTO t VALUES (6, 'new'); INSERT INTO other VALUES (2, 'other')", "delivered = 5")
    refused.clear()
    write(pg, "SELECT outbox.retry_now('webhook', 'w')", "backlog = 0")
    assert accepted(receiver)[2:] == ["slow", "other", "other", "t.emptied", "new", "new", "new"]


def test_a_truncate_replaces_a_failed_one_and_the_reloads_between_them(pg, receiver):
    receiver.answer = lambda request: 400
    write(pg, "TRUNCATE t; INSERT INTO t VALUES (1, 'old')", "failed = 1")
    receiver.answer = lambda request: 200
    write(pg, "TRUNCATE t; INSERT INTO t VALUES (1, 'new');" * 3, "(delivered, replaced, backlog) = (2, 6, 0)")
    assert accepted(receiver) == ["t.emptied", "new"]


def test_a_resent_or_replayed_truncate_does_not_remove_later_rows(pg, receiver):
    receiver.answer = lambda request: 500 if request.body == b"t.emptied" else 200
    write(pg, "TRUNCATE t; INSERT INTO t VALUES (1, 'new')", "failed = 1")
    give_up(pg, 1)
    receiver.answer = lambda request: 200
    pg.execute(RESEND)
    pg.execute("SELECT outbox.replay('outbox.webhooks', %s)",
               (json.dumps({"webhook": "w", "from": "beginning", "event_types": "t.emptied"}),))
    wait_webhook(pg, "w", "(dead, failed, backlog) = (2, 3, 0)")
    assert accepted(receiver) == ["new"]


def test_only_a_truncate_of_all_tables_of_a_type_is_sent(pg, receiver):
    pg.execute("""SELECT outbox.track('other', '{"entity": "t", "verbs": {"truncate": "emptied"}}')""")
    write(pg, "INSERT INTO t VALUES (1, 'a')", "delivered = 1")
    write(pg, "TRUNCATE other, t; INSERT INTO t VALUES (1, 'b')", "delivered + replaced = 4")
    write(pg, "LOCK t; TRUNCATE other; DROP TABLE other", "dead = 1 AND last_error ~ 'rows that still exist'")
    assert accepted(receiver)[-2:] == ["t.emptied", "b"]
    write(pg, "TRUNCATE t", "(delivered + replaced, dead) = (6, 0)")


def test_a_command_that_changes_mirrored_rows_without_events_gets_a_warning(pg):
    pg.execute("""CREATE TABLE p (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE empty PARTITION OF p FOR VALUES IN (0);
                  CREATE TABLE rest PARTITION OF p DEFAULT PARTITION BY LIST (id); CREATE TABLE leaf PARTITION OF rest DEFAULT;
                  CREATE TABLE loose (LIKE p); INSERT INTO p VALUES (1); INSERT INTO loose VALUES (2); SELECT outbox.track('p')""")

    def warns(command):
        return 'this change will not reach the mirror of table "p"' in roles.warnings(pg, "postgres", f"BEGIN; {command}; ROLLBACK")

    silent = ["TRUNCATE leaf", "DROP TABLE rest", "ALTER TABLE p DETACH PARTITION rest", "ALTER TABLE p ADD n int DEFAULT 1",
              "ALTER TABLE rest ATTACH PARTITION loose FOR VALUES IN (2)"]
    harmless = ["TRUNCATE leaf, p", "DROP TABLE IF EXISTS empty, missing", "ALTER TABLE p ADD n int", "TRUNCATE loose"]
    assert list(filter(warns, silent + harmless)) == silent
    alter_webhook(pg, "w", event_types="t.*")
    assert not any(map(warns, silent))


def test_a_replay_passes_the_refused_events_that_it_corrects_itself(pg, receiver):
    write(pg, "INSERT INTO t VALUES (1, 'bad'), (2, 'bad')", "failed = 2")
    write(pg, "UPDATE t SET name = 'good' WHERE id = 1; DELETE FROM t WHERE id = 2", "(delivered, backlog) = (2, 0)")
    write(pg, """SELECT outbox.replay('outbox.webhooks', '{"webhook": "w", "from": "beginning"}')""",
          "(delivered, replaced, backlog) = (4, 4, 0)")
    assert sorted(accepted(receiver)[2:]) == ["good", "t.deleted"]


def test_a_changed_key_deletes_the_old_document(brokerless, receiver):
    brokerless.execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); SELECT outbox.track('t')")
    create_webhook(brokerless, receiver, "w", mirror=True,
                   requests={"*": "PUT /{entity_id}", "*.deleted": "DELETE /{entity_id}", "*.truncated": "DELETE /all"})
    brokerless.execute("UPDATE t SET id = 2")
    assert sorted((request.method, request.path) for request in receiver.wait(2)) == [("DELETE", "/w/1"), ("PUT", "/w/2")]


def test_a_key_goes_on_when_a_truncation_has_replaced_its_head(pg, receiver):
    """The update is queued while the webhook is no mirror, so the truncation leaves it."""
    pg.execute("""SELECT outbox.track('other', '{"verbs": {"truncate": "emptied"}}')""")
    write(pg, "INSERT INTO other VALUES (1, 'bad')", "failed = 1")
    alter_webhook(pg, "w", mirror=False)
    write(pg, "UPDATE other SET name = 'between'", "backlog = 2")
    alter_webhook(pg, "w", mirror=True)
    write(pg, "TRUNCATE other", "delivered > 0")
    write(pg, "INSERT INTO other VALUES (1, 'last')", "backlog = 0 AND delivered = 3")
    assert accepted(receiver)[-1] == "last"


def test_a_truncation_overtakes_a_failed_one_when_the_newest_is_skipped(brokerless, receiver):
    pg = brokerless
    pg.execute("""CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t');
        CREATE FUNCTION unless_marked(event jsonb, destination text) RETURNS text
        RETURN CASE WHEN event ->> 'initiator_id' IS NULL THEN event ->> 'event_type' END""")
    pg.execute("""SELECT outbox.alter_rule('t', '{"initiator_id_setting": "app.mark"}')""")
    receiver.answer = lambda _: 400
    create_webhook(pg, receiver, "w", mirror=True, critical=True, transform="unless_marked", retry_schedule=[3600])
    write(pg, "TRUNCATE t", "failed = 1")
    receiver.answer = lambda _: 200
    write(pg, "TRUNCATE t; SET LOCAL app.mark = 'x'; TRUNCATE t; RESET app.mark; INSERT INTO t VALUES (1)",
          "backlog = 0 AND filtered = 1")
    assert accepted(receiver) == ["t.truncated", "t.created"]
