"""The ways to define, change and replicate a row that PostgreSQL 19 has added."""

import json
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import replicas
from harness.waiting import wait_until

ITEM = "CREATE TABLE item (id serial PRIMARY KEY, n int, note text)"

pytestmark = pytest.mark.since(19)


@pytest.fixture(params=[{}, {"coalesce": True}], ids=["plain", "coalescing"])
def pg(request, start_installed):
    server = start_installed()
    server.execute(ITEM)
    server.execute("SELECT outbox.track('item', %s)", (json.dumps(request.param),))
    return server


def events(pg):
    return pg.execute("SELECT event_type, entity_id::int, payload -> 'data' -> 'n' FROM outbox.event ORDER BY id")


def test_on_conflict_do_select_makes_events_for_new_rows_only(pg):
    pg.execute("INSERT INTO item VALUES (1, 10)")
    upsert = "INSERT INTO item VALUES (1, 0), ({}, 20) ON CONFLICT (id) DO SELECT {} RETURNING n"
    assert pg.execute(upsert.format(2, "")) == pg.execute(upsert.format(3, "FOR UPDATE")) == [(10,), (20,)]
    pg.execute(f"WITH found AS ({upsert.format(2, 'FOR SHARE')}) UPDATE item SET n = (SELECT sum(n) FROM found) WHERE id = 1")
    assert events(pg) == [("item.created", 1, 10), ("item.created", 2, 20), ("item.created", 3, 20), ("item.updated", 1, 30)]


def test_copy_makes_events_with_the_nulls_that_replace_bad_input(pg):
    with pg.connect() as session, session.cursor().copy("COPY item (id, n) FROM STDIN (HEADER 2, ON_ERROR set_null)") as copy:
        copy.write("8\t8\n9\t9\n1\tten\n2\t20\n")
    assert events(pg) == [("item.created", 1, None), ("item.created", 2, 20)]


def test_repack_keeps_the_toasted_values_of_its_transactions_events(pg):
    pg.execute("""INSERT INTO item SELECT 1, 10, string_agg(md5(i::text), '') FROM generate_series(1, 1000) AS i;
                  REPACK item USING INDEX item_pkey""")
    pg.execute("DELETE FROM item; REPACK item")
    assert pg.execute("SELECT event_type, regexp_count(payload::text, md5('1000')) FROM outbox.event ORDER BY id") == [
        ("item.created", 1), ("item.deleted", 1)]


def test_changes_that_repack_concurrently_applies_again_make_no_second_event(pg):
    pg.execute("INSERT INTO item VALUES (1, 10), (2, 20)")
    with ThreadPoolExecutor() as pool, pg.connect() as maintenance, pg.connect(autocommit=False) as writer:
        writer.execute("LOCK item IN ROW EXCLUSIVE MODE")
        repack = pool.submit(maintenance.execute, "REPACK (CONCURRENTLY) item")
        wait_until(lambda: pg.execute("SELECT 1 FROM pg_locks WHERE relation = 'item'::regclass AND NOT granted"), 30,
                   "REPACK has copied the rows")
        writer.execute("UPDATE item SET n = 11 WHERE id = 1; INSERT INTO item VALUES (3, 30)")
        writer.commit()
        repack.result()
        writer.execute("UPDATE item SET n = 31 WHERE id = 3")
    assert events(pg)[2:] == [("item.updated", 1, 11), ("item.created", 3, 30), ("item.updated", 3, 31)]


def test_values_of_the_new_types_do_not_depend_on_the_session(pg):
    pg.execute("ALTER TABLE item ADD big oid8, ADD home regdatabase, ADD homes regdatabase[]")
    pg.execute("SET LOCAL quote_all_identifiers = on;"
               " INSERT INTO item VALUES (1, 1, '', '18446744073709551615', 'postgres', '{postgres}')")
    assert pg.value("SELECT payload -> 'data' FROM outbox.event") == pg.value("SELECT to_json(item) FROM item")


@pytest.fixture
def servers(make_server, start_installed):
    """The source needs no wal_level = logical."""
    source, replica = make_server().start(), start_installed(**replicas.REPLICA)
    for server in source, replica:
        server.execute(f"{ITEM}; CREATE TABLE tag (id int PRIMARY KEY)")
    replica.execute("""SELECT outbox.track('item', '{"coalesce": true}')""")
    return source, replica


def subscribe(source, replica, published, connection=None):
    source.execute(f"CREATE PUBLICATION app FOR {published}")
    connection = connection or f"CONNECTION '{source.dsn()}'"
    replica.execute(f"CREATE SUBSCRIPTION app {connection} PUBLICATION app WITH (streaming = on)")


def assert_captures(source, replica):
    replicas.start_capture(source, replica)
    source.execute("INSERT INTO item VALUES (1, 10)")
    assert wait_until(lambda: events(replica), 10, "the replica has an event") == [("item.created", 1, 10)]


def problems(replica):
    replica.execute("SELECT outbox.compare_with_source(oid) FROM pg_subscription")
    return [detail for detail, in replica.execute("SELECT detail FROM outbox.subscription_problems('5 minutes')")]


def test_replicated_sequences_are_not_taken_for_tables(servers):
    source, replica = servers
    subscribe(source, replica, "ALL TABLES, ALL SEQUENCES")
    wait_until(lambda: replica.value("SELECT srsubstate = 'r' FROM pg_subscription_rel WHERE srrelid = 'item_id_seq'::regclass"))
    assert_captures(source, replica)
    assert problems(replica) == []


def test_a_sequence_that_cannot_be_copied_does_not_concern_capture(servers):
    source, replica = servers
    replica.execute("ALTER SEQUENCE item_id_seq INCREMENT 2")
    subscribe(source, replica, "ALL TABLES, ALL SEQUENCES")
    wait_until(lambda: replica.value("SELECT sync_seq_error_count FROM pg_stat_subscription_stats"), 30, "its copy has failed")
    assert replica.execute("SELECT detail FROM pg_subscription, outbox.subscription_findings(oid) WHERE finding = 'error'") == []
    assert_captures(source, replica)
    assert problems(replica) == []


def test_sequences_alone_do_not_make_a_replica(servers):
    subscribe(*servers, "ALL SEQUENCES")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="no subscription replicates a table"):
        servers[1].execute("SELECT outbox.capture_replicated()")


def test_health_names_the_tables_that_a_publication_excepts(servers):
    source, replica = servers
    subscribe(source, replica, "ALL TABLES EXCEPT (TABLE tag)")
    assert_captures(source, replica)
    replica.execute("SELECT outbox.track('tag')")
    source.execute("ALTER PUBLICATION app SET ALL TABLES EXCEPT (TABLE tag, item)")
    assert problems(replica) == ["the source no longer publishes table public.item, so its changes are lost",
                                 "no subscription has 1 of the tracked or adopted tables, such as public.tag"]


def test_a_subscription_through_a_foreign_server_is_compared_with_its_source(servers):
    source, replica = servers
    address = psycopg.conninfo.conninfo_to_dict(source.dsn())
    replica.execute(f"""CREATE EXTENSION postgres_fdw;
                        CREATE SERVER source FOREIGN DATA WRAPPER postgres_fdw
                               OPTIONS (host '{address["host"]}', port '{address["port"]}', dbname 'postgres');
                        CREATE USER MAPPING FOR postgres SERVER source OPTIONS (user 'postgres')""")
    subscribe(source, replica, "TABLE item (id, n)", "SERVER source")
    assert_captures(source, replica)
    assert problems(replica) == ["the rule of table public.item needs columns of table public.item that are not published: note"]
    replica.execute("DROP USER MAPPING FOR postgres SERVER source")
    assert replica.value("SELECT outbox.compare_with_source(oid) FROM pg_subscription") is False
    replicas.wait_problem(replica, "subscription stalled", "user mapping")
