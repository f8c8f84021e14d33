"""The function reference matches the catalog of a fresh installation, and its examples run."""

import re

import pytest

from harness.pages import DOCS, blocks, section

PAGE = "reference/functions.md"

# These support the views, triggers and workers, and are left out of the manual.
INTERNAL = set("""
    adopted_row any_schema_of apply_config_entry apply_config_to_default apply_webhook_secrets body_schema breaking_changes
    capture_list captured_types captured_types_of check_preload check_schema check_server_options check_webhook claim_count
    claimed_at commit_time config_differences config_entries database_problems decode_message embed_schema event_uuid
    find_relay free_disk_space guard_handler_role guard_rules inbox_problems inbox_worker_stats inflate is_dormant
    job_problems kept_by lane_of lane_of_key lock_destination lock_inbox lock_webhook max_retained may_publish message_text
    passes_webhook_filter payload_columns payload_schema processed_at pull_problems pull_worker_stats record_contract
    refuse_foreign_row relay_kind relay_problems retention_size rule_of schema_or_warning skip_replicated_row start_keeper
    start_webhooks state_of trace_webhooks trigger_problems tuples_in_draft_07 turn_due unsettled unsettled_in value_schema
    wake_workers warn_of_no_dead_letter webhook_key webhook_problems worker_problems workers
""".split())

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


def test_every_function_and_view_is_documented_or_listed_as_internal(catalog):
    public = set(entries())
    assert public | INTERNAL == {name for name, *_ in catalog}
    assert not public & INTERNAL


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
    script = stage.pg.directory / "examples.sql"
    examples = [code for language, code in blocks((DOCS / PAGE).read_text(encoding="utf-8")) if language == "sql"]
    script.write_text("".join(examples).replace("https://example.com", receiver.url), encoding="utf-8")
    stage.pg.psql("-f", str(script))
    # No queue is bound, so the examples had a parked event to skip.
    assert stage.pg.execute("SELECT event_type FROM outbox.parked WHERE reason = 'skipped'") == [("invoice.sent",)]
