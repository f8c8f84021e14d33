"""What the documentation shows is what happens: its SQL is run as it stands there."""

import re

import pytest

from harness.pages import blocks, run_sql, section, sections


@pytest.fixture
def pg(start_installed):
    return start_installed()


def run(pg, dbname, sql):
    """As psql does: (the events that it makes, the rows that its queries give)."""
    last = pg.value("SELECT coalesce(max(id), 0) FROM outbox.event", dbname=dbname)
    rows = run_sql(pg, sql, "-qAt", "-F", " | ", dbname=dbname).splitlines()
    events = pg.execute("SELECT event_type || ' | ' || payload FROM outbox.event WHERE id > %s ORDER BY id", (last,), dbname)
    return [row[0] for row in events], rows


@pytest.mark.core
def test_every_example_of_capture_makes_what_is_shown_below_it(make_server, note):
    pg = make_server(outbox_relay__mask_salt="pepper", outbox_relay__databases="none").start()
    pg.execute("CREATE DATABASE model")
    pg.execute("CREATE EXTENSION outbox_relay", dbname="model")
    run_blocks = shown = 0
    wrong = []
    for number, text in enumerate(sections("reference/rules.md") + sections("how-to/capture.md")):
        dbname = f"section_{number}"
        pg.execute(f"CREATE DATABASE {dbname} TEMPLATE model")
        events = rows = []
        for language, block in blocks(text):
            if language == "sql":
                events, rows = run(pg, dbname, block)
                run_blocks += 1
                continue
            lines = block.splitlines()
            shown += 1
            if lines not in (events, rows[-len(lines):]):
                wrong.append("\n".join(["shown:", *lines, "events:", *events, "rows:", *rows[-len(lines):]]))
    assert not wrong, "\n\n".join(wrong)
    assert run_blocks > 15 and shown > 15
    note(f"{run_blocks} examples, {shown} results")

    # Each key of a rule is in the table.
    pg.execute("CREATE TABLE plain (id int PRIMARY KEY)", dbname="model")
    keys = set(pg.value("""SELECT outbox.track('plain', '{"lists": {"ids": {"table": "plain", "key": "id", "value": "id"}},
                                                          "watch": ["id"], "excluded_changes": true, "include": ["id"]}')""",
                        dbname="model"))
    table = section("reference/rules.md", "## Rule keys").split("###")[0]
    assert set(re.findall(r"`(\w+)`", "".join(re.findall(r"^\|([^|]*)\|", table, re.MULTILINE)))) == keys


def test_an_application_that_writes_debeziums_outbox_goes_on_as_it_is(pg):
    ((_, sql),) = blocks(section("how-to/migrating.md", "## From Debezium's outbox"))
    pg.psql("-c", sql, "-c", "CREATE ROLE app LOGIN", "-c", "GRANT INSERT, DELETE, SELECT ON outboxevent TO app")
    with pg.connect(user="app", autocommit=False) as session:
        for row in ("'Order', '7', 'OrderCreated', '{\"total\": 1}'", "'Order', '7', 'OrderForgotten', NULL"):
            session.execute(f"INSERT INTO outboxevent VALUES (gen_random_uuid(), {row})")
        ids = [row[0] for row in session.execute("SELECT id FROM outboxevent ORDER BY type").fetchall()]
        session.execute("DELETE FROM outboxevent")
        session.commit()
    assert pg.execute("SELECT event_id, event_type, entity_type, entity_id, payload::text FROM outbox.event ORDER BY id") == [
        (ids[0], "OrderCreated", "Order", "7", '{"total": 1}'), (ids[1], "OrderForgotten", "Order", "7", "null")]


def test_the_migration_of_rails_tracks_a_table_and_takes_it_back(pg):
    ((_, rails),) = blocks(section("how-to/frameworks.md", "## Rails"))
    up, down = (first or second for first, second in re.findall(r'execute(?: %q\((.*)\)|\("(.*)"\))', rails))
    pg.execute("CREATE TABLE issues (id int PRIMARY KEY, secret text)")
    pg.execute(up)
    assert pg.execute("SELECT rule -> 'exclude' FROM outbox.rules") == [(["secret"],)]
    pg.execute(down)
    assert pg.execute("SELECT * FROM outbox.rules") == []


def test_the_grants_let_an_application_emit_and_a_deployer_track(pg):
    ((_, sql),) = blocks(section("how-to/capture.md", "## Grant access"))
    pg.psql("-c", sql, "-c", "GRANT CREATE ON SCHEMA public TO deployer")
    with pg.connect(user="deployer") as deployer, pg.connect(user="app") as app:
        deployer.execute("CREATE TABLE issues (id int PRIMARY KEY)")
        deployer.execute("GRANT INSERT ON issues TO app")
        deployer.execute("SELECT outbox.track('issues')")
        assert deployer.execute("SELECT count(*) FROM outbox.rules").fetchone() == (1,)
        app.execute("INSERT INTO issues VALUES (1)")
        app.execute("SELECT outbox.emit('report.sent', '{}')")
    assert pg.execute("SELECT event_type FROM outbox.event ORDER BY id") == [("issues.created",), ("report.sent",)]


@pytest.mark.parametrize("databases", ["none", ""])
def test_a_test_server_needs_no_broker_and_copies_of_a_template_relay_nothing(make_server, databases):
    command, test, output = (text for _, text in blocks(section("how-to/frameworks.md", "## In CI")))
    settings = dict(re.findall(r"-c (\S+)=(\S+)", command))
    assert settings == {"shared_preload_libraries": "outbox_relay", "outbox_relay.databases": "none"}
    pg = make_server(outbox_relay__databases=databases).start()
    pg.execute("CREATE DATABASE app_test")
    pg.psql("-c", "CREATE EXTENSION outbox_relay", "-c", "SELECT outbox.emit('a.b', '{}')", dbname="app_test")
    for i in range(3):
        pg.execute(f"CREATE DATABASE test_{i} TEMPLATE app_test")
        assert pg.psql("-q", "-At", "-c", test, dbname=f"test_{i}").splitlines()[1:] == output.splitlines()
    if databases:
        assert pg.pids("outbox_relay keeper") == pg.pids("outbox_relay lane") == []
