"""A TRUNCATE inside a replicated transaction makes the events that it makes at the source, which has the same rules here."""

from collections.abc import Callable

import pytest

from harness import replicas
from harness.postgres import Postgres
from harness.replicas import catch_up
from harness.waiting import wait_until

TABLES = """CREATE TABLE issues (id int PRIMARY KEY, body text);
            CREATE TABLE tags (issue_id int, tag text, PRIMARY KEY (issue_id, tag));
            CREATE TABLE other (id int PRIMARY KEY)"""
LISTS = '"lists": {"tags": {"table": "tags", "key": "issue_id", "value": "tag"}}'
RULES = {"lists": f"{{{LISTS}}}",
         "lists without a truncate event": f'{{{LISTS}, "verbs": {{"truncate": null}}}}',
         "coalesce": '{"coalesce": true}',
         "queries at commit": '{"serialize": "commit", "enrich": {"others": "SELECT count(*) FROM other"}}'}
TOASTED = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 1000) AS i)"
TRANSACTIONS = [
    "TRUNCATE issues, tags; INSERT INTO issues VALUES (1, 'reloaded'); INSERT INTO tags VALUES (1, 'b')",
    "INSERT INTO issues VALUES (2, 'first'); TRUNCATE issues; INSERT INTO issues VALUES (2, 'second')",
    f"INSERT INTO issues VALUES (3, {TOASTED})",
    "DELETE FROM issues WHERE id = 3; TRUNCATE issues",
    f"TRUNCATE issues; INSERT INTO issues VALUES (4, {TOASTED}); TRUNCATE tags, issues; INSERT INTO issues VALUES (4, 'again')",
    "INSERT INTO tags VALUES (4, 'c'); TRUNCATE issues",
    "INSERT INTO other VALUES (1); INSERT INTO issues VALUES (5, 'a'); TRUNCATE other; UPDATE issues SET body = 'b'",
    "INSERT INTO tags VALUES (5, 'd'); TRUNCATE tags; INSERT INTO tags VALUES (5, 'e')",
    "INSERT INTO issues SELECT i, 'streamed' FROM generate_series(10, 999) AS i; TRUNCATE issues; INSERT INTO issues VALUES (10)",
]
RELOAD = "INSERT INTO {0} VALUES (7); TRUNCATE {0}; INSERT INTO {0} VALUES (7)"
WAKE = "SELECT pg_logical_emit_message(true, 'test', '')"      # an idle apply worker looks at its tables only once a second

Pair = tuple[Postgres, Postgres]


@pytest.fixture
def servers(make_server: Callable[..., Postgres]) -> Pair:
    source, replica = (make_server(installed=True, **settings, outbox_relay__databases="none").start().install()
                       for settings in (replicas.SOURCE, replicas.REPLICA))
    return source, replica


def subscribe(servers: Pair, rule: str) -> Pair:
    for server in servers:
        server.execute(TABLES)
        server.execute("SELECT outbox.track('issues', %s)", (rule,))
    replicas.subscribe(*servers)
    return servers


def wait_copied(servers: Pair) -> None:
    source, replica = servers
    wait_until(lambda: source.execute(WAKE) and replica.value("SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"))


def assert_same_log(servers: Pair) -> None:
    """Compares the order across keys too, because a `truncated` event concerns them all."""
    catch_up(servers[0], timeout=10)
    source, replica = (server.execute(f"SELECT {replicas.FIELDS} FROM outbox.event ORDER BY id") for server in servers)
    assert source and replica == source


@pytest.mark.parametrize("rule", RULES)
def test_changes_before_and_after_a_truncate_keep_their_events(servers: Pair, rule: str) -> None:
    source, _ = subscribe(servers, RULES[rule])
    source.execute("INSERT INTO issues VALUES (1, 'old'); INSERT INTO tags VALUES (1, 'a')")
    for transaction in TRANSACTIONS:
        source.execute(transaction)
        assert_same_log(servers)


def test_a_reload_may_be_the_first_change_that_a_subscription_applies(servers: Pair) -> None:
    for server in servers:
        server.execute(TABLES)
    servers[0].execute("INSERT INTO issues VALUES (1, 'old'); INSERT INTO tags VALUES (1, 'a')")
    for server in servers:
        server.execute("SELECT outbox.track('issues', %s)", (RULES["lists"],))
    replicas.subscribe(*servers)
    servers[0].execute(TRANSACTIONS[0])
    assert_same_log(servers)


def test_the_worker_that_copies_a_table_also_applies_a_truncate_in_order(servers: Pair) -> None:
    """The apply worker skips the changes of a table that is being copied, and the copying worker applies them afterwards."""
    source, replica = subscribe(servers, RULES["coalesce"])
    for server in servers:
        server.execute("""CREATE TABLE later (id int PRIMARY KEY); SELECT outbox.track('later', '{"coalesce": true}')""")
    source.execute("INSERT INTO later VALUES (1); GRANT SELECT ON later TO relay; ALTER PUBLICATION outbox ADD TABLE later")
    # Until its commit, the copy holds a lock at the source that would block the TRUNCATE.
    replica.execute("""CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql
                           AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
                       CREATE CONSTRAINT TRIGGER hold AFTER INSERT ON later INITIALLY DEFERRED
                           FOR EACH ROW WHEN (NEW.id = 1) EXECUTE FUNCTION hold();
                       ALTER TABLE later ENABLE ALWAYS TRIGGER hold""")
    waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted"
    with replica.connect() as session:
        session.execute("SELECT pg_advisory_lock(1)")
        session.execute("ALTER SUBSCRIPTION app REFRESH PUBLICATION")
        wait_until(lambda: source.execute(WAKE) and replica.value(waiting) == 1)
        source.execute(RELOAD.format("later"))
        wait_until(lambda: replica.value(waiting) == 2)
    wait_copied(servers)
    assert_same_log(servers)


def test_a_table_that_joins_later_or_had_its_triggers_disabled_is_covered(servers: Pair) -> None:
    source, replica = subscribe(servers, RULES["coalesce"])
    source.execute(RELOAD.format("issues"))
    for server in servers:
        server.execute("""CREATE TABLE later (id int PRIMARY KEY) PARTITION BY HASH (id);
                          CREATE TABLE part PARTITION OF later FOR VALUES WITH (MODULUS 1, REMAINDER 0);
                          SELECT outbox.track('later', '{"coalesce": true}')""")
    source.execute("GRANT SELECT ON later TO relay; ALTER PUBLICATION outbox ADD TABLE later")
    replica.provoked += ['relcache reference leak: relation "part', 'resource was not closed: relation "part']
    replica.execute("ALTER SUBSCRIPTION app REFRESH PUBLICATION")
    wait_copied(servers)
    source.execute(RELOAD.format("later"))
    assert_same_log(servers)

    replica.execute("ALTER TABLE issues DISABLE TRIGGER ALL; ALTER TABLE issues ENABLE TRIGGER ALL")
    replica.execute("SELECT outbox.capture_replicated()")
    source.execute("DELETE FROM issues;" + RELOAD.format("issues"))
    assert_same_log(servers)


def test_the_triggers_of_the_worker_are_not_dumped_and_go_with_the_extension(servers: Pair) -> None:
    source, replica = subscribe(servers, RULES["coalesce"])
    source.execute(RELOAD.format("issues"))
    assert_same_log(servers)
    assert replica.value("SELECT count(*) FROM pg_trigger WHERE tgname ^@ '!outbox_flush'") == 3
    assert "outbox_flush" not in replica.run_client("pg_dump", "--schema-only")
    replica.execute("SELECT outbox.untrack('issues'); DROP EXTENSION outbox_relay")
    assert replica.value("SELECT count(*) FROM pg_trigger") == 0
