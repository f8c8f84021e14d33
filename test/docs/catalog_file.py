"""sql/catalog.sql is what CREATE EXTENSION installs."""

import pytest

from harness import catalog

INSTALLED = """
    SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
    UNION ALL
    SELECT concat(relname, reloptions, pg_get_viewdef(oid)) FROM pg_class
     WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'v'
    ORDER BY 1
"""


@pytest.fixture
def session(make_server):
    with make_server().start().connect() as connection:
        connection.execute("CREATE EXTENSION outbox_relay")
        yield connection


def test_the_file_describes_a_fresh_installation(session):
    assert catalog.FILE.read_text(encoding="utf-8") == catalog.describe(session), "run `bash test/run catalog`"


def test_its_functions_and_views_are_the_installed_ones(session):
    installed = session.execute(INSTALLED).fetchall()
    found = map(catalog.DEFINITION.search, catalog.statements(catalog.FILE.read_text(encoding="utf-8")))
    definitions = [match.group(2).replace("MODULE_PATHNAME", "$libdir/outbox_relay") for match in found if match]
    for definition in definitions:
        session.execute(f"CREATE OR REPLACE {definition}")
    assert len(definitions) == len(installed) > 100
    assert session.execute(INSTALLED).fetchall() == installed
