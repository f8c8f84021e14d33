-- What a team puts into its migration. The tables are there (tables.sql); from now on RabbitMQ hears of their changes.
-- outbox_relay finds by their names: the primary key, deleted_at (a soft delete is the deleted event), workspace_id and
-- project_id.
CREATE EXTENSION outbox_relay;

-- An issue as its events show it: without its descriptions, with its labels and those who work on it.
CREATE VIEW workitem AS
    SELECT id, workspace_id, project_id, parent_id, state_id, estimate_point_id, type_id, point, name, priority,
           start_date, target_date, sequence_id, sort_order, completed_at, archived_at, is_draft, external_source,
           external_id, created_at, updated_at, deleted_at, created_by_id, updated_by_id,
           ARRAY(SELECT l.label_id FROM issue_labels l WHERE l.issue_id = issues.id AND l.deleted_at IS NULL ORDER BY 1) AS label_ids,
           ARRAY(SELECT l.assignee_id FROM issue_assignees l WHERE l.issue_id = issues.id AND l.deleted_at IS NULL ORDER BY 1) AS assignee_ids
      FROM issues;

-- In the SQL of a rule $1 is the new row, null after a DELETE, and $2 the old one, null after an INSERT.
-- Rules that read tables have "serialize": "commit", which adds no deadlocks. Their subqueries are written inline, because
-- a SQL function is planned again for each transaction.
SELECT outbox.track(target, common || rule)
  FROM (SELECT '{
            "verbs": {"truncate": null},
            "initiator_id": ["updated_by_id", "created_by_id"],
            "initiator_type_setting": "plane.initiator_type",
            "schema_version": "1.0"}'::jsonb AS common) AS _,
       (VALUES
        ('issues'::regclass, '{
            "entity": "workitem",
            "serialize": "commit",
            "variant": "SELECT ''epic'' FROM issue_types t WHERE t.id = (coalesce($1, $2)).type_id AND t.is_epic",
            "exclude": ["description_json", "description_html", "description_stripped", "description_binary"],
            "enrich": {"assignee_ids": "ARRAY(SELECT l.assignee_id FROM issue_assignees l WHERE l.issue_id = coalesce($1.id, $2.id) AND l.deleted_at IS NULL ORDER BY 1)",
                       "label_ids": "ARRAY(SELECT l.label_id FROM issue_labels l WHERE l.issue_id = coalesce($1.id, $2.id) AND l.deleted_at IS NULL ORDER BY 1)"}}'::jsonb),
        -- Who works on an issue, and its labels, are news of the issue. None are told of one that is deleted.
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
            "previous_query": "SELECT ARRAY(SELECT l.label_id FROM issue_labels l WHERE l.issue_id = coalesce($1.issue_id, $2.issue_id) AND l.deleted_at IS NULL AND l.label_id IS DISTINCT FROM $1.label_id UNION SELECT $2.label_id WHERE $2.label_id IS NOT NULL ORDER BY 1) AS label_ids"}'),
        ('issue_comments', '{"entity": "workitem.comment"}'),
        ('issue_links', '{"entity": "workitem.link"}'),
        -- These know no update that brings a row back: to them a soft-deleted one is not there, and its return is a creation.
        ('issue_relations', '{
            "entity": "workitem.relation",
            "condition": "deleted_at IS NULL",
            "verbs": {"update": null, "truncate": null}}'),
        ('file_assets', '{
            "entity": "workitem.attachment",
            "condition": "entity_type = ''ISSUE_ATTACHMENT'' AND deleted_at IS NULL",
            "verbs": {"update": null, "truncate": null}}'),
        -- Ordered by the issue: it leaves one cycle before it joins the next.
        ('cycle_issues', '{
            "entity": "workitem.cycle",
            "ordering_key": "issue_id",
            "verbs": {"insert": "added", "update": "moved", "delete": "removed", "truncate": null},
            "condition": "deleted_at IS NULL",
            "watch": ["cycle_id", "issue_id"]}'),
        ('module_issues', '{
            "entity": "workitem.module",
            "ordering_key": "issue_id",
            "verbs": {"insert": "added", "update": "moved", "delete": "removed", "truncate": null},
            "condition": "deleted_at IS NULL",
            "watch": ["module_id", "issue_id"]}'),
        ('labels', '{"entity": "label"}'),
        ('states', '{"entity": "state"}'))
       AS rules (target, rule);

SELECT outbox.alter_relay('default', '{"exchange": "plane.event_stream", "exchange_type": "fanout"}');
