"""A user's event trigger, which relies on the search_path, also fires for the extension's commands."""

from collections.abc import Callable

import pytest

from harness.postgres import Postgres

SCHEMA = """
    CREATE TABLE ddl_log (path text);
    CREATE SCHEMA shop;
    CREATE TABLE shop.orders (id int PRIMARY KEY);
    CREATE TABLE shop.lines (id int PRIMARY KEY, sku text);
    CREATE TABLE messages (id uuid, type text, payload jsonb, sent_at timestamptz);
    CREATE FUNCTION log_ddl() RETURNS event_trigger LANGUAGE plpgsql AS
        $$ BEGIN INSERT INTO ddl_log VALUES (current_setting('search_path')); END $$;
    CREATE EVENT TRIGGER log_ddl ON ddl_command_end EXECUTE FUNCTION log_ddl();
"""


@pytest.fixture
def pg(start_installed: Callable[..., Postgres]) -> Postgres:
    server = start_installed(outbox_relay__databases="none")
    server.execute(SCHEMA)
    return server


def test_an_event_trigger_finds_its_table(pg: Postgres) -> None:
    with pg.connect() as session:
        session.execute("""SET search_path = shop, public; SELECT outbox.track('orders');
            SELECT outbox.alter_rule('orders', '{"lists": {"skus": {"table": "lines", "key": "id", "value": "sku"}}}');
            SELECT outbox.untrack('orders')""")
        assert pg.execute("SELECT DISTINCT path FROM ddl_log") == [("shop, public",)]
        session.execute("BEGIN")
        assert session.execute("SELECT reason FROM outbox.track_schema('shop')").fetchall() == [(None,), (None,)]
        session.execute('ALTER TABLE orders ENABLE ALWAYS TRIGGER "!outbox_capture"')
        session.execute("SELECT outbox.adopt('messages'), outbox.capture_replicated(false), outbox.untrack('messages')")
        assert session.execute("SHOW search_path").fetchall() == [("shop, public",)]
