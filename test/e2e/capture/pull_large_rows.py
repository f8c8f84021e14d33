"""A row that is too large becomes a dead letter without being sent, and the source keeps it."""

import time
from contextlib import closing

import pytest

from harness import processes, sources, sql_edition
from harness.memory import PeakMemory
from harness.pages import blocks, section
from harness.sources import adopt, payloads, prepare, problems, wait_pull
from harness.waiting import wait_until

MB = 2 ** 20
TABLE = """CREATE TABLE outbox (id serial PRIMARY KEY, type text DEFAULT 't', entity_type text, payload {} DEFAULT '0',
                                sent_at timestamptz)"""
EVENT = "INSERT INTO outbox.sql_edition_event (event_type, initiator_type, payload) VALUES ('t', 'USER', to_json({}))"
DEAD = "SELECT fields #>> '{key,0}' FROM outbox.pull_dead WHERE error ~ 'max_message_size.*stays in table' ORDER BY 1"


@pytest.fixture
def pg(start_installed):
    return start_installed(outbox_relay__max_message_size="1MB")


@pytest.fixture
def source(make_server):
    return sources.open_source(make_server(shared_preload_libraries=""))


@pytest.fixture
def wire(source):
    with closing(sources.Wire(source.port)) as forwarder:
        yield forwarder


def prepare_with_wire(pg, source, wire, table):
    sources.as_owner(source, table)
    sources.import_tables(pg, wire.port)


def insert(source, *values):
    source.execute("".join(f"INSERT INTO outbox (payload) VALUES (to_json({value}));" for value in values))


def pending(source):
    return [key for key, in source.execute("SELECT id FROM outbox WHERE sent_at IS NULL ORDER BY id")]


def dead(pg):
    return [int(key) for key, in pg.execute(DEAD)]


def kept_sizes(source):
    return [size for size, in source.execute("SELECT length(payload::text) FROM outbox.sql_edition_kept ORDER BY pull_order")]


def pull_edition(pg, source, paused=None, **options):
    pg.execute("CREATE FUNCTION handle(event jsonb) RETURNS int RETURN 0")
    relay = {"handler": "handle"} | ({"paused": paused} if paused else {})
    sql_edition.apply_config(pg, relays={"default": relay}, pulls={"app": sql_edition.pull_entry(source.port, **options)})


@pytest.fixture
def edition(make_server):
    server = sql_edition.install(sql_edition.stock_server(make_server))
    sql_edition.add_puller(server)
    return server


@pytest.mark.parametrize("keep_rows", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_large_row_of_an_own_table_stays_pending_and_the_others_pass_it(pg, source, wire, keep_rows):
    prepare_with_wire(pg, source, wire, TABLE.format("jsonb") + "; ALTER TABLE outbox ALTER payload SET STORAGE EXTERNAL")
    insert(source, 1, f"repeat('x', {9 * MB})", 3, f"repeat('x', {MB - 1})")
    source.execute(f"""INSERT INTO outbox (payload) SELECT jsonb_agg(1e100000) FROM generate_series(1, 30);
                       INSERT INTO outbox (entity_type) VALUES (repeat('x', {2 * MB}))""")
    insert(source, 7)
    adopt(pg, keep_rows=keep_rows)
    wait_pull(pg, "state = 'idle' AND pulled >= 3")
    assert (payloads(pg), dead(pg), pending(source)) == (["1", "3", "7"], [2, 4, 5, 6], [2, 4, 5, 6])
    assert wire.bytes_from_server < MB and problems(pg)["pull failures"] == "degraded"

    pg.restart()
    source.execute("UPDATE outbox SET payload = '2' WHERE id = 2")
    insert(source, f"repeat('x', {MB - 2})")
    wait_until(lambda: pending(source) == [4, 5, 6])
    assert [payload[:2] for payload in payloads(pg)] == ["1", "3", "7", "2", '"x']
    assert pg.execute("SELECT duplicates, errors FROM outbox.pull_stats()") == [(0, 0)]


@pytest.mark.long
def test_a_pending_row_is_read_again_when_its_dead_letter_is_discarded(pg, source):
    prepare(pg, source, TABLE.format("json"))
    insert(source, f"repeat('x', {MB})", f"repeat('x', {2 * MB})")
    adopt(pg, keep_rows=False)
    wait_pull(pg, "(state, dead) = ('idle', 2)")
    pg.set(outbox_relay__max_message_size="2MB")
    time.sleep(1)
    assert pending(source) == [1, 2]
    pg.execute("SELECT outbox.discard_dead('pull', 'remote.outbox', older_than => '0')")
    wait_until(lambda: (pending(source), dead(pg), len(payloads(pg))) == ([2], [2], 1), 30)


def test_a_large_row_with_an_unreadable_field_is_not_sent_or_deleted(pg, source, wire):
    source.execute("CREATE DATABASE western ENCODING 'WIN1252' LOCALE 'C' TEMPLATE template0 OWNER plane")
    source.execute(f"""SET ROLE plane; {TABLE.format('text')}; RESET ROLE;
                       INSERT INTO outbox (type, payload) VALUES (E'a\\x81', repeat('x', {2 * MB})), ('t', '2')""",
                   dbname="western")
    prepare_with_wire(pg, source, wire, TABLE.format("text"))
    pg.execute("ALTER SERVER source OPTIONS (SET dbname 'western')")
    adopt(pg, keep_rows=False)
    wait_pull(pg, "(state, pulled) = ('idle', 1)")
    assert dead(pg) == [1] and source.execute("SELECT id FROM outbox", dbname="western") == [(1,)] and wire.bytes_from_server < MB


@pytest.mark.long
def test_a_row_that_the_source_cannot_print_is_not_deleted(pg, source):
    prepare(pg, source, TABLE.format("jsonb"))
    source.execute("INSERT INTO outbox (payload) SELECT jsonb_agg(1e100000) FROM generate_series(1, 11000)")
    insert(source, 2)
    adopt(pg, keep_rows=False)
    wait_pull(pg, "(state, pulled) = ('idle', 1)")
    assert dead(pg) == pending(source) == [1]


@pytest.mark.long
def test_a_standby_puller_does_not_take_a_large_row_for_lag_and_has_its_dead_letter_after_a_takeover(pg, source, start_installed):
    prepare(pg, source, TABLE.format("json"))
    insert(source, f"repeat('x', {MB})")
    adopt(pg, keep_rows=False)
    wait_pull(pg, "(state, dead) = ('idle', 1)")
    standby = start_installed(outbox_relay__max_message_size="1MB")
    sources.import_tables(standby, source.port)
    adopt(standby, keep_rows=False)
    wait_pull(standby, "state = 'waiting for lease'")
    time.sleep(5)
    assert standby.value("SELECT lag < '3 s' FROM outbox.pull_stats()")
    pg.stop()
    wait_until(lambda: dead(standby) == [1])


@pytest.mark.long
def test_searches_that_skip_dead_rows_also_pass_a_large_one(pg, source):
    source.execute("ALTER ROLE plane SET log_statement = 'all'")
    prepare(pg, source, TABLE.format("json"))
    with source.connect(autocommit=False) as old:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        source.execute("INSERT INTO outbox (type) SELECT 't' FROM generate_series(1, 300000); DELETE FROM outbox")
        insert(source, f"repeat('x', {MB})", 2)
        adopt(pg, keep_rows=False)
        wait_pull(pg, "(pulled, dead) = (1, 1)")
        pg.restart()
        wait_until(lambda: "source.id >= 300003" in source.log_text().rpartition("AS found")[0][-1000:], 60)
        insert(source, 3)
        wait_until(lambda: payloads(pg) == ["2", "3"])


@pytest.mark.parametrize("has_failed", [False, pytest.param(True, marks=pytest.mark.long)])
def test_rows_just_below_the_limit_are_sent_about_once(pg, source, wire, has_failed):
    """The source cuts a batch by its stored size. For compressed rows, only a smaller read after a timeout helps."""
    storage = "EXTENDED" if has_failed else "EXTERNAL"
    prepare_with_wire(pg, source, wire, TABLE.format("json") + f"; ALTER TABLE outbox ALTER payload SET STORAGE {storage}")
    pg.set(outbox_relay__max_message_size="4MB")
    source.execute("INSERT INTO outbox (type) SELECT 't' FROM generate_series(1, 100)")
    adopt(pg, keep_rows=False)
    wait_pull(pg, "(state, pulled) = ('idle', 100)")
    if has_failed:
        source.execute("ALTER ROLE plane NOLOGIN")
        wire.cut()
        wait_pull(pg, "state = 'backing off'")
    insert(source, *(f"{number} || repeat('x', {4 * MB - 4})" for number in range(10, 22)))
    source.execute("ALTER ROLE plane LOGIN")
    wait_pull(pg, "(state, pulled) = ('idle', 112)")
    assert [payload[1:3] for payload in payloads(pg)[100:]] == [str(number) for number in range(10, 22)]
    assert wire.bytes_from_server < 15 * 4 * MB


@pytest.mark.parametrize("options", [{}, pytest.param({"columns": {"event_id": None}}, marks=pytest.mark.long)], ids=str)
def test_the_sql_edition_keeps_a_large_event_beyond_keep_for(pg, edition, options):
    edition.execute(";".join(EVENT.format(value) for value in (1, f"repeat('x', {2 * MB})", 3)))
    pull_edition(pg, edition, paused="so that rows can only expire", keep_for="1 s", **options)
    wait_pull(pg, "state = 'idle' AND pulled >= 2")
    wait_until(lambda: kept_sizes(edition) == [2 * MB + 2])
    assert (payloads(pg), dead(pg)) == (["1", "3"], [edition.value("SELECT pull_order FROM outbox.sql_edition_kept")])
    assert problems(edition, "1 s") == {}


@pytest.mark.long
def test_the_sql_edition_keeps_a_large_event_with_an_unreadable_field(pg, make_server):
    edition = sql_edition.stock_server(make_server)
    edition.execute("ALTER DATABASE postgres RENAME TO former", dbname="template1")
    edition.execute("CREATE DATABASE postgres ENCODING 'WIN1252' LOCALE 'C' TEMPLATE template0", dbname="template1")
    sql_edition.add_puller(sql_edition.install(edition))
    edition.execute(EVENT.format(f"repeat('x', {2 * MB})") + r"; UPDATE outbox.sql_edition_event SET entity_id = E'a\x81'")
    edition.execute(EVENT.format(2))
    pull_edition(pg, edition, columns={"event_id": None})
    wait_pull(pg, "(state, pulled) = ('idle', 1)")
    wait_until(lambda: kept_sizes(edition) == [2 * MB + 2])


@pytest.mark.long
def test_a_new_second_server_finds_a_large_kept_event_and_the_manual_s_steps_deliver_it(pg, edition):
    edition.execute(";".join(EVENT.format(value) for value in (1, f"repeat('x', {2 * MB})", 3)) + ";" + sql_edition.KEEP_EVENTS)
    pull_edition(pg, edition)
    wait_until(lambda: kept_sizes(edition) == [2 * MB + 2])
    assert payloads(pg) == ["1", "3"]
    event_id = pg.value("SELECT payload::json ->> 'event_id' FROM outbox.dead_letters WHERE error ~ 'sql_edition_kept'")
    steps = blocks(section("reference/outbox-tables.md", "#### Large rows"))
    measure, send_again = (text.replace("…", event_id) for _, text in steps)
    assert edition.value(measure) == 2 * MB + 2
    edition.execute(send_again)     # too early
    wait_until(lambda: len(kept_sizes(edition)) == 2)
    pg.execute(blocks(section("how-to/troubleshooting.md", "## pull failures"))[0][1])
    assert len(dead(pg)) == 2
    time.sleep(2)       # for the longest pause between two polls
    pg.set(outbox_relay__max_message_size="3MB")
    edition.execute(send_again)
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.event WHERE event_id = %s", (event_id,)))
    assert pg.execute("SELECT dead, duplicates FROM outbox.pull_stats()") == [(2, 0)]
    pg.execute("SELECT outbox.discard_dead('pull', 'public.app', older_than => '0')")
    wait_until(lambda: kept_sizes(edition) == [], 30)


@pytest.mark.long
def test_a_row_of_200_mb_and_many_of_almost_16_mb_need_little_memory(start_installed, edition, note):
    pg = start_installed()
    pull_edition(pg, edition)
    edition.execute(EVENT.format("n").replace("VALUES (", "SELECT ")[:-1] + " FROM generate_series(1, 1100) AS n")
    wait_pull(pg, "(state, pulled) = ('idle', 1100)")
    worker, = pg.pids("outbox_relay pull")
    processes.run(["prlimit", f"--pid={worker}", f"--as={1024 * MB}"])
    memory = PeakMemory(worker)
    edition.execute(";".join(EVENT.format(f"repeat('x', {size})") for size in (200 * MB, *[16 * MB - 2] * 30, 1)))
    wait_pull(pg, "(state, pulled) = ('idle', 1131) OR errors > 0", 120)
    peak = memory.finish()
    note(f"the puller's peak: {peak // MB} MB; {pg.execute('SELECT error FROM outbox.dead_letters')}")
    assert pg.execute("SELECT pulled, dead, errors, last_error FROM outbox.pull_stats()") == [(1131, 1, 0, None)]
    assert peak < 200 * MB and pg.pids("outbox_relay pull") == [worker] and 200 * MB + 2 in kept_sizes(edition)
