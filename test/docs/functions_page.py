"""The function reference matches the catalog of a fresh installation, and its examples run."""

import re

import pytest

from harness.pages import DOCS, blocks, run_page, section

pytestmark = pytest.mark.core

PAGE = "reference/functions.md"

# One row per routine and view: name, signature, result columns, and whether pg_monitor has access.
CATALOG = """
    SELECT proname::text,
           format(CASE prokind WHEN 'p' THEN 'PROCEDURE outbox.%s(%s)' ELSE 'outbox.%s(%s) RETURNS %s' END,
                  proname, pg_get_function_arguments(oid), pg_get_function_result(oid)),
           ARRAY(SELECT name FROM unnest(proargnames, proargmodes) AS a (name, mode) WHERE mode IN ('o', 't')),
           has_function_privilege('pg_monitor', oid, 'EXECUTE') AND NOT has_function_privilege('public', oid, 'EXECUTE')
      FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
    UNION ALL
    SELECT relname::text, 'VIEW outbox.' || relname,
           ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0),
           has_table_privilege('pg_monitor', oid, 'SELECT')
      FROM pg_class AS c WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'v'
"""

# Rewrites the server's spelling of a signature to the page's.
SPELLINGS = (
    (r"timestamp with time zone", "timestamptz"),
    (r"(, )?OUT [^,)]+|\bIN |::\w+(\[\])?", ""),
    (r"TABLE\(.*\)", "SETOF record"),
    (r"'00:01:00'", "'1 minute'"),
    (r"'00:0(\d):00'", r"'\1 minutes'"),
)


@pytest.fixture
def catalog(start_installed):
    pg = start_installed()
    return pg.execute(CATALOG)


def entries():
    """The text of each public entry, by name. A heading can name several."""
    headings = re.findall(r"^### (.+)$", (DOCS / PAGE).read_text(encoding="utf-8"), re.MULTILINE)
    return {name: section(PAGE, f"### {heading}") for heading in headings for name in heading.split(", ")}


def test_every_function_and_view_is_documented_or_marked_as_internal(start_installed):
    pg = start_installed()
    public = set(entries())
    internal = {name for name, in pg.execute("""SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
                                                   AND starts_with(obj_description(oid, 'pg_proc'), 'Internal. ')
                                                UNION
                                                SELECT relname FROM pg_class WHERE relnamespace = 'outbox'::regnamespace
                                                   AND relkind = 'v'
                                                   AND starts_with(obj_description(oid, 'pg_class'), 'Internal. ')""")}
    assert public | internal == {name for name, *_ in pg.execute(CATALOG)}
    assert not public & internal


def test_every_entry_has_its_signature_columns_and_privileges(catalog):
    public = entries()
    for name, signature, columns, granted_to_monitor in catalog:
        if name not in public:
            continue
        text = public[name]
        code = dict(blocks(text))
        for pattern, replacement in SPELLINGS:
            signature = re.sub(pattern, replacement, signature)
        assert signature in " ".join(code["text"].split())
        assert "\nPrivileges: " in text, name
        assert ("\nPrivileges: pg_monitor" in text) == granted_to_monitor, name
        alias = re.search(r"same columns as \[`(\w+)`\]", text)
        described = public[alias.group(1)] if alias else text
        assert [column for column in columns if f"`{column}`" not in described] == [], name


@pytest.mark.server(bound=False)
def test_the_examples_run_in_page_order(stage, receiver):
    run_page(stage.pg, PAGE, receiver=receiver)
    # No queue is bound, so the examples had a parked event to skip.
    assert stage.pg.execute("SELECT event_type FROM outbox.parked WHERE reason = 'skipped'") == [("invoice.sent",)]
