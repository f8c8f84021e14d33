-- Plane's issues by rule queries instead of lists: one event per changed link row. It replaces the rule of demo/plane.sql.

-- An issue as its events show it: without its descriptions, with its labels and those who work on it.
CREATE VIEW workitem AS
    SELECT id, workspace_id, project_id, parent_id, state_id, estimate_point_id, type_id, point, name, priority,
           start_date, target_date, sequence_id, sort_order, completed_at, archived_at, is_draft, external_source,
           external_id, created_at, updated_at, deleted_at, created_by_id, updated_by_id,
           ARRAY(SELECT l.label_id FROM issue_labels l WHERE l.issue_id = issues.id AND l.deleted_at IS NULL ORDER BY 1) AS label_ids,
           ARRAY(SELECT l.assignee_id FROM issue_assignees l WHERE l.issue_id = issues.id AND l.deleted_at IS NULL ORDER BY 1) AS assignee_ids
      FROM issues;

SELECT outbox.track(target, common || rule)
  FROM (SELECT '{
            "verbs": {"truncate": null},
            "initiator_id": ["updated_by_id", "created_by_id"],
            "initiator_type_setting": "plane.initiator_type",
            "schema_version": "1.0"}'::jsonb AS common) AS _,
       (VALUES
        ('issues'::regclass, '{
            "entity": "workitem",
            "coalesce": false,
            "lists": null,
            "serialize": "commit",
            "variant": "SELECT ''epic'' FROM issue_types t WHERE t.id = (coalesce($1, $2)).type_id AND t.is_epic",
            "exclude": ["description_json", "description_html", "description_stripped", "description_binary"],
            "enrich": {"assignee_ids": "ARRAY(SELECT l.assignee_id FROM issue_assignees l WHERE l.issue_id = coalesce($1.id, $2.id) AND l.deleted_at IS NULL ORDER BY 1)",
                       "label_ids": "ARRAY(SELECT l.label_id FROM issue_labels l WHERE l.issue_id = coalesce($1.id, $2.id) AND l.deleted_at IS NULL ORDER BY 1)"}}'::jsonb),
        -- A change of assignees or labels is an update of the issue, unless the issue is deleted.
        ('issue_assignees', '{
            "entity": "workitem",
            "serialize": "commit",
            "entity_id": "issue_id",
            "verbs": {"insert": "updated", "update": "updated", "delete": "updated", "truncate": null},
            "condition": "deleted_at IS NULL",
            "watch": ["assignee_id"],
            "data_query": "SELECT * FROM workitem WHERE id = coalesce($1.issue_id, $2.issue_id) AND deleted_at IS NULL",
            "previous_query": "SELECT ARRAY(SELECT l.assignee_id FROM issue_assignees l WHERE l.issue_id = coalesce($1.issue_id, $2.issue_id) AND l.deleted_at IS NULL AND l.assignee_id IS DISTINCT FROM $1.assignee_id UNION SELECT $2.assignee_id WHERE $2.assignee_id IS NOT NULL ORDER BY 1) AS assignee_ids"}'),
        ('issue_labels', '{
            "entity": "workitem",
            "serialize": "commit",
            "entity_id": "issue_id",
            "verbs": {"insert": "updated", "update": "updated", "delete": "updated", "truncate": null},
            "condition": "deleted_at IS NULL",
            "watch": ["label_id"],
            "data_query": "SELECT * FROM workitem WHERE id = coalesce($1.issue_id, $2.issue_id) AND deleted_at IS NULL",
            "previous_query": "SELECT ARRAY(SELECT l.label_id FROM issue_labels l WHERE l.issue_id = coalesce($1.issue_id, $2.issue_id) AND l.deleted_at IS NULL AND l.label_id IS DISTINCT FROM $1.label_id UNION SELECT $2.label_id WHERE $2.label_id IS NOT NULL ORDER BY 1) AS label_ids"}'))
       AS rules (target, rule);
