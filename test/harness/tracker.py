"""Plane's schema with the rules of demo/plane.sql, and the check that events show what the tables hold."""

from pathlib import Path

DEMO = Path(__file__).resolve().parents[2] / "demo"
OWNER = "plane"

LAST_EVENTS = """
    SELECT DISTINCT ON (entity_id) entity_id::uuid AS issue, payload->'data'->>'name' AS name,
           ARRAY(SELECT json_array_elements_text(payload->'data'->'assignee_ids'))::uuid[] AS assignee_ids,
           ARRAY(SELECT json_array_elements_text(payload->'data'->'label_ids'))::uuid[] AS label_ids
      FROM outbox.event WHERE entity_type = 'workitem' ORDER BY entity_id, id DESC
"""
ISSUES = """
    SELECT id, name::text,
           ARRAY(SELECT assignee_id FROM issue_assignees WHERE issue_id = issues.id AND deleted_at IS NULL ORDER BY 1),
           ARRAY(SELECT label_id FROM issue_labels WHERE issue_id = issues.id AND deleted_at IS NULL ORDER BY 1)
      FROM issues
"""
STALE_ISSUES = f"""
    SELECT count(*) FROM ({ISSUES}) AS now (issue, name, assignee_ids, label_ids) JOIN ({LAST_EVENTS}) AS last USING (issue)
     WHERE last IS DISTINCT FROM now
"""


def install(pg, queries=False, dbname="postgres"):
    """An ordinary role owns the tables and runs the rules. With `queries`, rule queries take the place of the lists."""
    if not pg.value("SELECT to_regrole(%s)", (OWNER,)):
        pg.execute(f"CREATE ROLE {OWNER} LOGIN")
    pg.execute(f"GRANT CREATE ON SCHEMA public TO {OWNER}", dbname=dbname)
    scripts = [(OWNER, DEMO / "tables.sql"), ("postgres", DEMO / "setup.sql"), (OWNER, DEMO / "plane.sql")]
    for user, script in scripts + [(OWNER, Path(__file__).with_name("plane_queries.sql"))] * queries:
        with pg.connect(dbname, user) as session:
            session.execute(script.read_text(encoding="utf-8"))
    return pg


def set_serialize(pg, value):
    """Sets the key (JSON text) of the rules that install(queries=True) adds."""
    pg.execute("SELECT outbox.alter_rule(target, jsonb_build_object('serialize', %s::jsonb)) FROM outbox.rules"
               " WHERE rule ->> 'entity' = 'workitem'", (value,))
