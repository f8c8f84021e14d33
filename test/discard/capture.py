"""Each feature of capture, while every lock acquisition invalidates all plans and cached catalog entries."""

import json

import pytest

from harness import sql_edition

SCHEMA = """
    CREATE TYPE mood AS ENUM ('fine');
    CREATE FUNCTION positive(n int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN n > 0; END';
    CREATE TABLE t (id int PRIMARY KEY, name text, mood mood, updated_at timestamptz DEFAULT now()) {partitioned};
    CREATE TABLE tags (t_id int, tag text);
    CREATE INDEX ON tags (t_id);
"""
PLAIN = SCHEMA.format(partitioned="")
PARTITIONED = SCHEMA.format(partitioned="PARTITION BY RANGE (id)") + "CREATE TABLE rest PARTITION OF t DEFAULT;"
LISTS = {"lists": {"tags": {"table": "tags", "key": "t_id", "value": "tag", "condition": "positive(t_id)"}}}
ENRICH = {"enrich": {"tags": "ARRAY(SELECT tag FROM tags WHERE t_id = $1.id)"}}


def track(**rule):
    return f"SELECT outbox.track('t', $${json.dumps({'columns': ['id', 'name', 'mood']} | rule)}$$);"


def events(pg):
    return pg.execute("SELECT event_type, payload -> 'data' ->> 'name', payload -> 'data' -> 'tags' FROM outbox.event ORDER BY id")


WRITERS = {"plain": (PLAIN + track(condition="positive(id)", mask={"mood": "redact"}), None),
           "excluded changes": (PLAIN + track(columns=["id", "name"], watch=["name", "mood"], excluded_changes=True), None),
           "enrich": (PLAIN + track(**ENRICH), []),
           "at commit": (PARTITIONED + track(serialize="commit", **ENRICH), ["x"]),
           "coalesce": (PLAIN + track(coalesce=True, on_failure="record", **ENRICH), ["x"]),
           "lists": (PARTITIONED + track(**LISTS), ["x"])}


@pytest.mark.parametrize("rule", WRITERS)
def test_a_write_makes_its_event(discarding, brokerless, rule):
    setup, tags = WRITERS[rule]
    session = discarding(setup)
    with session.transaction():
        session.execute("INSERT INTO t VALUES (1, 'a', 'fine'); SAVEPOINT s; INSERT INTO tags VALUES (1, 'x')")
    assert events(brokerless) == [("t.created", "a", tags)]


def test_a_row_leaves_its_tenant_before_the_queries_run(discarding, brokerless):
    session = discarding(PARTITIONED + track(serialize="commit", workspace_id="name", **ENRICH))
    session.execute("INSERT INTO t VALUES (1, 'a'); UPDATE t SET name = 'b'")
    assert brokerless.execute("""SELECT headers ->> 'outbox-moved-on', headers ->> 'outbox-former-workspace-id'
                                   FROM outbox.event ORDER BY id""") == [("workspace", None), (None, "a")]


def test_an_event_that_waits_for_the_commit_keeps_the_tag_of_its_statement(discarding, brokerless):
    session = discarding(PLAIN + track(coalesce=True))
    session.execute("SET outbox_relay.initiator_tag = user_id")
    with session.transaction():
        session.execute("INSERT INTO t VALUES (1, 'a') /*user_id='zo%C3%AB'*/")
    assert brokerless.execute("SELECT initiator_id FROM outbox.event") == [("zoë",)]


def test_a_statement_that_changes_a_row_twice_keeps_their_order(discarding, brokerless):
    session = discarding(PLAIN + track(**ENRICH) + """
        CREATE FUNCTION rename(int) RETURNS void LANGUAGE sql AS $$ UPDATE t SET name = 'b' WHERE id = $1 $$""")
    session.execute("WITH o AS (INSERT INTO t VALUES (1, 'a') RETURNING id) SELECT rename(id) FROM o")
    assert events(brokerless) == [("t.created", "a", []), ("t.updated", "b", [])]


def test_a_truncation_follows_the_pending_events_of_its_transaction(discarding, brokerless):
    session = discarding(PLAIN + track(**LISTS))
    with session.transaction():
        session.execute("INSERT INTO t VALUES (1, 'a'); TRUNCATE t, tags; INSERT INTO t VALUES (1, 'b')")
    assert events(brokerless) == [("t.created", "a", []), ("t.truncated", None, None), ("t.created", "b", [])]


def test_a_batch_of_rule_queries_survives(discarding, brokerless):
    discarding(PLAIN + track(serialize="commit", **ENRICH)).execute("INSERT INTO t SELECT generate_series(1, 4), 'a'")
    assert events(brokerless) == [("t.created", "a", [])] * 4


def test_a_failure_is_recorded_at_commit_and_reconciled(discarding, brokerless):
    session = discarding(PLAIN + track(coalesce=True, on_failure="record", enrich={"n": "1 / (SELECT count(*) FROM tags)"}))
    with session.transaction():
        session.execute("INSERT INTO t VALUES (1, 'a')")
    brokerless.execute("INSERT INTO tags VALUES (1, 'x')")
    session.execute("SELECT outbox.reconcile('t')")
    assert events(brokerless) == [("t.created", "a", None)]


def test_emit_preview_and_capture_off_work(discarding, brokerless):
    session = discarding(PLAIN + track(**LISTS))
    assert session.execute("""SELECT event_type FROM outbox.preview('t', 'insert', NULL, '{"id": 1}')""").fetchall() == [
        ("t.created",)]
    session.execute("SELECT outbox.emit('a.b', '{}', event_id => gen_random_uuid())")
    session.execute("SELECT outbox.capture_off(); INSERT INTO t VALUES (1)")
    assert [event_type for event_type, *_ in events(brokerless)] == ["a.b", "outbox.uncaptured"]


def test_an_adopted_row_makes_one_event(discarding, brokerless):
    session = discarding("CREATE TABLE t (id uuid, type text, payload jsonb, sent_at timestamptz); SELECT outbox.adopt('t')")
    session.execute("""INSERT INTO t SELECT md5('')::uuid, 'a.b', '{"data": {"name": "a"}}' FROM generate_series(1, 2)""")
    assert events(brokerless) == [("a.b", "a", None)]


def test_an_adopted_row_without_deduplication_records_no_id(discarding, brokerless):
    session = discarding("""CREATE TABLE t (id uuid, type text, payload json);
                            SELECT outbox.adopt('t', '{"deduplicate": false, "keep_rows": false}')""")
    session.execute("""INSERT INTO t SELECT md5('')::uuid, 'a.b', '{"data": {"name": "a"}}' FROM generate_series(1, 2)""")
    assert (events(brokerless), brokerless.execute("TABLE outbox.emitted")) == ([("a.b", "a", None)] * 2, [])


@pytest.mark.long
def test_track_finds_a_large_column(discarding):
    session = discarding("CREATE TABLE t (id int PRIMARY KEY, body text); INSERT INTO t VALUES (1, repeat('x', 40 * 1024))")
    notices = []
    session.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    session.execute("SELECT outbox.track('t')")
    assert notices == ['column "body" of table "t" holds about 40 kB per row']


def test_a_rule_is_altered_and_its_list_is_written_without_capture(discarding, brokerless):
    session = discarding(PLAIN + track(entity="thing", **LISTS))
    session.execute("""SELECT outbox.alter_rule('t', '{"watch": ["name"]}')""")
    session.execute("SELECT outbox.capture_off(); INSERT INTO tags VALUES (1, 'x')")
    assert brokerless.execute("SELECT event_type, entity_type FROM outbox.event") == [("outbox.uncaptured", "thing")]
    assert brokerless.value("SELECT rule -> 'watch' FROM outbox.rules") == ["name"]


def test_a_rule_follows_a_migration(discarding, brokerless):
    session = discarding(PLAIN + track(**ENRICH))
    with session.transaction():
        session.execute("ALTER TABLE tags RENAME TO labels")
    assert "labels" in brokerless.value("SELECT rule #>> '{enrich,tags}' FROM outbox.rules")


def test_a_list_is_tracked_and_follows_a_migration(discarding, brokerless):
    discarding(PLAIN).execute(track(**LISTS) + "ALTER TABLE tags RENAME tag TO label")
    assert brokerless.value("SELECT rule #>> '{lists,tags,value}' FROM outbox.rules") == "label"


def test_a_rebuilt_table_gets_its_rule_back(discarding, brokerless):
    session = discarding(PLAIN + track(entity="thing") + "CREATE TABLE copy (LIKE t INCLUDING ALL)")
    session.execute("DROP TABLE t; ALTER TABLE copy RENAME TO t")
    assert 'the new table "t" is not tracked' in brokerless.log_text()
    assert brokerless.value("SELECT outbox.alter_rule('t', '{}') ->> 'entity'") == "thing"


@pytest.mark.long
def test_the_sql_edition_writes_its_event(make_server):
    pg = sql_edition.install(sql_edition.stock_server(make_server))
    with pg.connect(user="ann") as owner:
        owner.execute("""CREATE TABLE t (id int PRIMARY KEY, secret text); SELECT outbox.track('t', '{"exclude": "secret"}')""")
        pg.execute("SET LOCAL debug_discard_caches = 1; INSERT INTO t VALUES (1, 's')")
        assert sql_edition.take(owner) == [{"id": 1}]


@pytest.mark.long
def test_the_sql_edition_flushes_an_entity_with_a_list(make_server):
    pg = sql_edition.install(sql_edition.stock_server(make_server))
    with pg.connect(user="ann") as owner:
        owner.execute(PLAIN + track(columns=["id"], lists={"tags": {"table": "tags", "key": "t_id", "value": "tag"}}))
        pg.execute("SET LOCAL debug_discard_caches = 1; INSERT INTO t VALUES (1); INSERT INTO tags VALUES (1, 'x')")
        assert sql_edition.take(owner) == [{"id": 1, "tags": ["x"]}]
