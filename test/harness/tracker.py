"""Plane's schema with the rules of demo/plane.sql, and the check that events show what the tables hold."""

from pathlib import Path

DEMO = Path(__file__).resolve().parents[2] / "demo"

LAST_EVENTS = """
    SELECT DISTINCT ON (entity_id) entity_id::uuid AS issue, payload->'data'->>'name' AS name,
           ARRAY(SELECT json_array_elements_text(payload->'data'->'assignee_ids'))::uuid[] AS assignee_ids,
           ARRAY(SELECT json_array_elements_text(payload->'data'->'label_ids'))::uuid[] AS label_ids
      FROM outbox.event WHERE entity_type = 'workitem' ORDER BY entity_id, id DESC
"""
STALE_ISSUES = f"""
    SELECT count(*) FROM workitem JOIN ({LAST_EVENTS}) AS last ON last.issue = workitem.id
     WHERE (last.name, last.assignee_ids, last.label_ids)
           IS DISTINCT FROM (workitem.name::text, workitem.assignee_ids, workitem.label_ids)
"""


def install(pg):
    for part in ("tables.sql", "plane.sql"):
        pg.execute((DEMO / part).read_text(encoding="utf-8"))
    return pg


def set_serialize(pg, value):
    """Sets the key (JSON text) of the rules that read tables."""
    pg.execute("SELECT outbox.alter_rule(target, jsonb_build_object('serialize', %s::jsonb)) FROM outbox.rules"
               " WHERE rule ->> 'entity' = 'workitem'", (value,))
