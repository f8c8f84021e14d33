"""A user's own outbox table under Supabase's roles and default privileges, closed to the API as the manual says."""

import psycopg
import pytest

from harness import sources, supabase
from harness.pages import blocks, section
from harness.pgbouncer import pgbouncer
from harness.waiting import wait_until

pytestmark = pytest.mark.long

TABLE = "CREATE TABLE outbox_events (id bigserial PRIMARY KEY, event_type text, entity_type text, entity_id text, payload json)"
INSERT = "INSERT INTO outbox_events VALUES (DEFAULT, 'user.created', 'user', '1', json_build_object('a', 1))"


def run_as(source, role, sql):
    with source.connect(user="authenticator" if role in supabase.API_ROLES else role) as session:
        session.execute(f"SET ROLE {role}")
        cursor = session.execute(sql)
        return cursor.fetchall() if cursor.description else None


def test_a_table_with_row_security_is_pulled_through_the_pooler(make_server, brokerless):
    source = supabase.install(sources.open_source(make_server(shared_preload_libraries="")))
    (_, grants), = blocks(section("how-to/managed.md", "## Row security"))
    run_as(source, "project", f"{TABLE}; {INSERT}; {grants.replace('TO relay', 'TO plane')}")
    assert run_as(source, "anon", "SELECT id FROM outbox_events") == []
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="row-level security"):
        run_as(source, "anon", INSERT)
    with pgbouncer(source, "plane", pool_size=2, password=sources.PASSWORD) as port:
        sources.import_tables(brokerless, source.port, pooler=port)
        sources.adopt(brokerless, "remote.outbox_events", keep_rows=False)
        wait_until(lambda: source.value("SELECT count(*) FROM outbox_events") == 0)
        assert sources.problems(brokerless) == {} and "WARNING" not in brokerless.log_text()
    assert brokerless.execute("SELECT event_type, payload FROM outbox.event") == [("user.created", {"a": 1})]
