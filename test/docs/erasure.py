"""The guide on erasure runs as shown, in one psql session."""

import subprocess
from contextlib import contextmanager

import pytest

from harness import processes, roles, sql_edition
from harness.dead_letters import wait_dead
from harness.pages import examples
from harness.receiver import create_webhook
from harness.releases import LATEST, install_catalog, update
from harness.waiting import wait_until

# Only its key identifies a comment, and only its text a vote, which the guide does not list among the person's rows.
SCHEMA = """
    CREATE TABLE users (id int PRIMARY KEY, email text);
    CREATE TABLE comments (id int PRIMARY KEY, author_id int, body text);
    CREATE TABLE votes (id int PRIMARY KEY, author_id int REFERENCES users ON DELETE CASCADE);
    SELECT outbox.track('users'), outbox.track('comments', '{"exclude": ["author_id"]}'), outbox.track('votes');
    -- Its error quotes the payload.
    CREATE FUNCTION refuse(event jsonb) RETURNS int
        RETURN CASE WHEN event ->> 'event_type' NOT IN ('users.deleted', 'comments.deleted') THEN (event ->> 'payload')::int END;
    SELECT outbox.create_relay('picky', '{"handler": "refuse"}');
"""
SUCCEED = "SELECT outbox.emit('accepted', '0') FROM generate_series(1, 5)"
NEXT_TRANSACTION = "SELECT pg_current_xact_id()::text::bigint + 1"
CUT_OFF = b"." * 245 + b"ANN@example.org"


@contextmanager
def psql_session(pg, user="postgres"):
    """Yields a function that runs a script in the session, and returns its rows. psql exits at the first error."""
    def run(script):
        print(script, r"\echo done", sep="\n", file=psql.stdin, flush=True)
        rows = []
        while (line := psql.stdout.readline()) != "done\n":
            assert line, f"psql has exited: {rows}"
            rows.append(line.rstrip("\n").split("|"))
        return rows

    with subprocess.Popen([pg.bin / "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", pg.dsn(user=user)], env=processes.environment(),
                          text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as psql:
        run("SET statement_timeout = '60s';")
        yield run


def steps_on_one_server():
    name, views, find, delete, unschedule, deliver, discard, *_ = examples("how-to/erasure.md")
    return name + views, find, delete + unschedule, deliver, discard


def without_resend(step):
    return "\n".join(line for line in step.splitlines() if "outbox.resend" not in line)


def repair_deliver_and_discard(pg, run, deliver, discard):
    pg.execute("CREATE OR REPLACE FUNCTION refuse(event jsonb) RETURNS int RETURN 0")
    run(deliver)
    wait_until(lambda: not run(without_resend(deliver)), interval=0.3)
    run(discard)


def skip_transactions(pg, next_number):
    wait_until(lambda: pg.value(NEXT_TRANSACTION) >= next_number, interval=0)


def tables_with(pg, text):
    tables = pg.execute("SELECT oid::regclass::text FROM pg_class"
                        " WHERE relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'v')")
    return [name for name, in tables if pg.execute(f"SELECT 1 FROM {name} AS t WHERE t::text ~* %s", (text,))]


def dead_letters(pg, count, event_types="%"):
    """Waits for that many, and returns their event IDs."""
    query = "SELECT array_agg(event_id ORDER BY event_id) FROM outbox.dead_letters WHERE event_type LIKE %s HAVING count(*) = %s"
    (events,), = wait_until(lambda: pg.execute(query, (event_types, count)))
    return events


def test_no_copy_of_the_person_remains_and_those_of_others_do(start_installed, receiver):
    pg = start_installed(outbox_relay__webhook_allowed_networks="127.0.0.1")
    select, find, delete, deliver, discard = steps_on_one_server()
    list_undelivered = without_resend(deliver)
    pg.execute(SCHEMA)
    receiver.answer = lambda request: (400, {}, CUT_OFF) if request.json["entity_type"] == "users" else 200
    create_webhook(pg, receiver, "crm", retry_schedule=[1], log_requests=True, event_types="!accepted")
    pg.execute("""SELECT outbox.emit('other', '"bob@example.org"');
                  SELECT outbox.schedule('bye', now() + '1 day', 'bye', '"her birthday"', 'comments', '2');
                  SELECT outbox.schedule('greet', now() + '1 day', 'greet', '"Ann Lee"');
                  SELECT outbox.schedule('other', now() + '1 day', 'greet', '"Joann Leeds"');
                  INSERT INTO comments VALUES (2, 7, 'her secret'), (1, 70, 'his remark')""")
    wait_dead(pg, "relay", "picky", 3, SUCCEED)
    pg.execute("INSERT INTO users VALUES (7, 'ann@example.org'); INSERT INTO votes VALUES (1, 7)")
    wait_dead(pg, "relay", "picky", 5, SUCCEED)
    dead_letters(pg, 6)

    with psql_session(pg) as run:
        run(select)
        found = run(find)
        assert sorted(key for key, _ in found[:2]) == ["bye", "greet"]
        assert sorted(event for event, _ in found[2:-11]) == [event for event, in pg.execute(
            "SELECT event_id FROM outbox.dead_letters WHERE payload::text !~ 'bob@|his remark' ORDER BY 1")]
        assert {place: int(count) for place, count in found[-11:]} == {
            "event": 2, "dead_letters": 3, "parked": 2, "inbox_parked": 0, "webhook_delivery": 1, "webhook_attempt": 3,
            "overflow": 0, "destinations": 1, "scheduled": 1, "capture_failure": 0, "job": 0}

        receiver.answer = lambda request: 400 if request.json["entity_type"] == "comments" else 200
        run(delete)
        wait_dead(pg, "relay", "picky", 6, SUCCEED)
        deletions = dead_letters(pg, 2, "%.deleted")
        assert sorted(row[0] for row in run(list_undelivered) if row[4] == "dead") == deletions
        run(discard)    # too early
        assert dead_letters(pg, 2, "%.deleted") == deletions

        receiver.answer = lambda request: (200, {}, CUT_OFF)
        repair_deliver_and_discard(pg, run, deliver, discard)
        pg.set(outbox_relay__retention="1s")
        wait_until(lambda: [count for _, count in run(find)] == ["0"] * 11, 60, interval=0.3)
    assert tables_with(pg, r"ann@ex|Ann Lee\M|her secret|her birthday|author_id\W+7\M") == []
    assert all("outbox.dead_letters" in tables_with(pg, text) for text in ("bob@example.org", "his remark"))
    assert pg.execute("SELECT key FROM outbox.scheduled") == [("other",)]


def test_an_anonymizing_update_is_kept_and_waited_for_and_a_backfill_forgets_the_person(start_installed):
    pg = start_installed()
    select, find, delete, deliver, discard = steps_on_one_server()
    list_undelivered = without_resend(deliver)
    pg.execute("""CREATE TABLE users (id int PRIMARY KEY, email text);
                  CREATE TABLE comments (id int PRIMARY KEY, author_id int);
                  CREATE TABLE profiles (id int PRIMARY KEY, shown boolean);
                  INSERT INTO users VALUES (7, 'ann@example.org'); INSERT INTO comments VALUES (1, 7);
                  INSERT INTO profiles VALUES (1, true);
                  SELECT outbox.track('users'), outbox.track('comments'), outbox.track('profiles');
                  CREATE FUNCTION refuse(event jsonb) RETURNS int RETURN (event ->> 'payload')::int;
                  SELECT outbox.create_relay('picky', '{"handler": "refuse"}')""")
    for where in "email = 'ann@example.org'", "email = 'bob@example.org'":
        pg.execute("SELECT outbox.backfill('users', jsonb_build_object('relay', 'picky', 'where', %s::text))", (where,))
    pg.execute("DELETE FROM comments")
    wait_dead(pg, "relay", "picky", 2, SUCCEED)
    wait_until(lambda: pg.value("SELECT every(state = 'done') FROM outbox.jobs"))

    with psql_session(pg) as run:
        run(select)
        assert run(find)[-1] == ["job", "1"]
        # Nothing in the profile's event names the person.
        run(delete.replace("DELETE FROM users", "UPDATE profiles SET shown = false; UPDATE users SET email = NULL"))
        wait_dead(pg, "relay", "picky", 4, SUCCEED)
        wait_until(lambda: pg.value("SELECT backlog = 0 FROM outbox.destinations WHERE name = 'picky'"))
        needed = sorted(dead_letters(pg, 2, "%.updated") + dead_letters(pg, 1, "%.deleted"))
        assert sorted(row[0] for row in run(list_undelivered) if row[4] == "dead") == needed
        run(discard)    # too early
        assert dead_letters(pg, 3) == needed

        repair_deliver_and_discard(pg, run, deliver, discard)
        assert run(find)[-1] == ["job", "0"]
    wait_until(lambda: pg.value("SELECT delivered FROM outbox.destinations WHERE name = 'picky'") == 3)
    assert pg.execute("SELECT options ->> 'where' FROM outbox.jobs ORDER BY job_id") == [(None,), ("email = 'bob@example.org'",)]


@pytest.mark.long
def test_with_a_managed_database_no_copy_remains_on_either_server(start_installed, make_server):
    name, views, find, delete, unschedule, deliver, discard, count_unpulled, list_kept = examples("how-to/erasure.md")
    list_undelivered = without_resend(deliver)
    tables, relay = SCHEMA.split("-- Its error quotes the payload.")
    source = sql_edition.install(sql_edition.stock_server(make_server))
    roles.run(source, "ann", tables)
    sql_edition.add_puller(source)
    second = start_installed()
    second.execute(relay + """SELECT outbox.schedule('bye', now() + '1 day', 'bye', '"her birthday"', 'comments', '2')""")
    skip_transactions(second, source.value(NEXT_TRANSACTION) + 100)
    sql_edition.apply_config(second, pulls={"app": sql_edition.pull_entry(source.port)})
    source.execute("""INSERT INTO comments VALUES (2, 7, 'her secret'), (1, 70, 'his remark');
                      INSERT INTO users VALUES (7, 'ann@example.org'); INSERT INTO votes VALUES (1, 7)""")
    wait_dead(second, "relay", "picky", 4, SUCCEED)
    second.execute("SELECT outbox.pause_destination('pull', 'public.app')")
    wait_until(lambda: not second.pids("outbox_relay pull"))
    # The erasure gets the number of the transaction in which the second server has stored the person's row.
    skip_transactions(source, second.value("SELECT xid::text::bigint FROM outbox.event WHERE event_type = 'users.created'"))

    with psql_session(source, "ann") as run:
        # Only its transaction shows that the last event belongs to the erasure.
        run(name + delete.replace("COMMIT", "SELECT outbox.emit('forget', '{}'); COMMIT"))
        assert run(count_unpulled) == [["4"]] and len(run(list_kept)) == 3
        second.execute("SELECT outbox.resume_destination('pull', 'public.app')")
        wait_until(lambda: run(count_unpulled) == [["0"]])
        wait_dead(second, "relay", "picky", 6, SUCCEED)

        run(f'\\connect "{second.dsn()}"\n{views}')
        assert run(find)[0][0] == "bye"
        run(unschedule)
        assert sorted(row[1] for row in run(list_undelivered) if row[4] == "dead") == ["forget", "votes.deleted"]
        repair_deliver_and_discard(second, run, deliver, discard)
        second.set(outbox_relay__retention="1s")
        wait_until(lambda: [count for _, count in run(find)] == ["0"] * 11, 60, interval=0.3)

        run(f'\\connect "{source.dsn(user="ann")}"')
        wait_until(lambda: not run(list_kept), 30, interval=0.3)
    for pg in source, second:
        assert tables_with(pg, r"ann@ex|her secret|her birthday|author_id\W+7\M") == [] and tables_with(pg, "his remark")


@pytest.mark.long
def test_a_deletion_that_was_too_large_to_pull_is_listed_and_kept(start_installed, make_server):
    name, views, _, delete, _, deliver, discard, *_ = examples("how-to/erasure.md")
    source = sql_edition.install(sql_edition.stock_server(make_server))
    roles.run(source, "ann", SCHEMA.split("-- Its error")[0] + """INSERT INTO users VALUES (7, repeat('x', 100000));
              INSERT INTO comments VALUES (2, 7, repeat('x', 100000)), (1, 70, repeat('x', 100000))""")
    sql_edition.add_puller(source)
    second = start_installed(outbox_relay__max_message_size="64kB")
    second.execute("""CREATE FUNCTION accept(event jsonb) RETURNS int RETURN 0;
                      SELECT outbox.create_relay('easy', '{"handler": "accept"}')""")
    sql_edition.apply_config(second, pulls={"app": sql_edition.pull_entry(source.port)})
    dead = "SELECT payload::json ->> 'event_type', payload::json ->> 'entity_id' FROM outbox.dead_letters ORDER BY 1"
    wait_until(lambda: len(second.execute(dead)) == 3)
    with psql_session(source, "ann") as run:
        run(name + delete)
        wait_until(lambda: len(second.execute(dead)) == 5)
        run(f'\\connect "{second.dsn()}"\n{views}')
        assert sorted(row[1] for row in run(deliver)) == ["comments.deleted", "users.deleted"]
        run(discard)
    assert second.execute(dead) == [("comments.created", "1"), ("comments.deleted", "2"), ("users.deleted", "7")]


def test_the_planner_keeps_no_sample_of_events_and_the_update_removes_those_it_has(make_server):
    samples = "SELECT DISTINCT tablename FROM pg_stats AS s WHERE schemaname = 'outbox' AND s::text ~ 'ann@' ORDER BY 1"
    pg = install_catalog(make_server(outbox_relay__databases="none").start(), LATEST)
    pg.execute("""SELECT outbox.emit('t', '{}', 'user', 'ann@example.org'),
                         outbox.schedule('greet/ann@' || i, now() + '1 day', 't', '{}') FROM generate_series(1, 2) AS i;
                  INSERT INTO outbox.webhook_attempt (webhook_id, slot, finished_at, duration, message_id, event_type, response)
                  SELECT 1, i, now(), '0', gen_random_uuid(), 't', 'ann@example.org' FROM generate_series(1, 2) AS i;
                  INSERT INTO outbox.job (options, relay_id, total, state)
                  SELECT '{"where": "ann@example.org"}', 1, 0, 'done' FROM generate_series(1, 2);
                  ANALYZE""")
    assert pg.execute(samples) == [("event",), ("event_0",), ("job",), ("scheduled_event",), ("webhook_attempt",)]
    update(pg)
    assert pg.execute(samples) == []
    pg.execute("ANALYZE")
    assert pg.execute(samples) == []


def test_the_planner_keeps_no_sample_of_the_sql_editions_events(make_server):
    pg = sql_edition.stock_server(make_server)
    sql_edition.install(pg)
    pg.execute("SELECT outbox.emit('t', '{}', 'user', 'ann@example.org') FROM generate_series(1, 2); ANALYZE")
    assert pg.execute("SELECT attname FROM pg_stats AS s WHERE schemaname = 'outbox' AND s::text ~ 'ann@'") == []
