"""Capture in the apply worker of a logical replica that discards its caches."""

from harness import replicas

TABLES = """
    CREATE TABLE t (id int PRIMARY KEY, body text);
    ALTER TABLE t ALTER body SET STORAGE EXTERNAL;
    CREATE TABLE tags (t_id int, tag text, PRIMARY KEY (t_id, tag));
"""
RULE = """SELECT outbox.track('t', $${"lists": {"tags": {"table": "tags", "key": "t_id", "value": "tag"}},
                                      "enrich": {"discards": "current_setting('debug_discard_caches')"}}$$)"""
# The apply worker has the settings of the subscription's owner.
SUBSCRIBER = "CREATE ROLE subscriber SUPERUSER LOGIN; ALTER ROLE subscriber SET debug_discard_caches = 1"
EVENTS = """SELECT event_type, length(payload #>> '{data,body}'), payload #> '{data,tags}', payload #>> '{data,discards}'
              FROM outbox.event ORDER BY id"""


def test_changes_around_a_truncation_make_their_events(make_server, start_installed):
    source = make_server(**replicas.SOURCE, shared_preload_libraries="").start()
    replica = start_installed(**replicas.REPLICA, outbox_relay__databases="none")
    source.execute(TABLES + "CREATE PUBLICATION outbox FOR TABLE t, tags")
    replica.execute(f"{TABLES} {RULE}; {SUBSCRIBER}")
    with replica.connect(user="subscriber", options="-c debug_discard_caches=0") as session:
        session.execute(f"CREATE SUBSCRIPTION app CONNECTION '{source.dsn()}' PUBLICATION outbox WITH (copy_data = false)")
    replicas.start_capture(source, replica)

    source.execute("INSERT INTO t VALUES (1, repeat('x', 5000)); INSERT INTO tags VALUES (1, 'a')")
    source.execute("DELETE FROM t; TRUNCATE t, tags; INSERT INTO t VALUES (1, 'y')")
    replicas.catch_up(source, 300)
    assert replica.execute(EVENTS) == [("t.created", 5000, ["a"], "1"), ("t.deleted", 5000, ["a"], "1"),
                                       ("t.truncated", None, None, None), ("t.created", 1, [], "1")]
