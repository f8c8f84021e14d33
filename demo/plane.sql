-- Plane's rules. The owner of the tables runs this file as a migration, after a superuser has run setup.sql,
-- or after installing the SQL edition.
-- By default, a rule finds the primary key, workspace_id, project_id and deleted_at. A soft delete is the deleted event.

-- Plane saves some rows twice in a transaction, such as a new comment, so each entity makes one event per transaction.
-- It sets updated_at after almost every action, and created_at after an insert through the v1 API. A task that saves a row
-- clears its author and editor. An event for any of that would make an automation trigger itself.
-- The Django package sets the outbox.* settings. The columns can name an earlier editor, so they are only the fallback.
SELECT outbox.track(target, '{
           "verbs": {"truncate": null},
           "coalesce": true,
           "initiator_id": ["updated_by_id", "created_by_id"],
           "initiator_id_setting": "outbox.initiator_id",
           "initiator_type_setting": ["outbox.initiator_type", "plane.initiator_type"],
           "schema_version": "1.0"}' || jsonb_build_object('ignore', ignored) || rule)
  FROM CAST('{created_at, created_by_id, updated_at, updated_by_id}' AS text[]) AS ignored,
       LATERAL (VALUES
        -- A change of its assignees or labels is an update of the issue.
        ('issues'::regclass, '{
            "entity": "workitem",
            "variant": "SELECT ''epic'' FROM issue_types t WHERE t.id = (coalesce($1, $2)).type_id AND t.is_epic",
            "exclude": ["description_json", "description_html", "description_stripped", "description_binary"],
            "lists": {
                "assignee_ids": {"table": "issue_assignees", "key": "issue_id", "value": "assignee_id", "condition": "deleted_at IS NULL"},
                "label_ids": {"table": "issue_labels", "key": "issue_id", "value": "label_id", "condition": "deleted_at IS NULL"}}}'::jsonb
            -- Editing the excluded description makes an event too. Run this file again after adding a column to issues.
            || (SELECT jsonb_build_object('watch', jsonb_agg(attname ORDER BY attnum)) FROM pg_attribute
                 WHERE attrelid = 'issues'::regclass AND attnum > 0 AND NOT attisdropped
                   AND attname <> ALL (ignored))),
        ('issue_comments', '{"entity": "workitem.comment"}'),
        ('issue_links', '{"entity": "workitem.link"}'),
        -- These have no updated event.
        ('issue_relations', '{
            "entity": "workitem.relation",
            "condition": "deleted_at IS NULL",
            "verbs": {"update": null, "truncate": null}}'),
        -- The row exists before its file, so the attachment is created when the upload ends.
        ('file_assets', '{
            "entity": "workitem.attachment",
            "condition": "entity_type = ''ISSUE_ATTACHMENT'' AND is_uploaded AND deleted_at IS NULL",
            "verbs": {"update": null, "truncate": null}}'),
        -- Ordered by the issue: it leaves one cycle before it joins the next. Coalescing could swap the two.
        ('cycle_issues', '{
            "entity": "workitem.cycle",
            "ordering_key": "issue_id",
            "coalesce": false,
            "verbs": {"insert": "added", "update": "moved", "delete": "removed", "truncate": null},
            "condition": "deleted_at IS NULL",
            "watch": ["cycle_id", "issue_id"]}'),
        ('module_issues', '{
            "entity": "workitem.module",
            "ordering_key": "issue_id",
            "coalesce": false,
            "verbs": {"insert": "added", "update": "moved", "delete": "removed", "truncate": null},
            "condition": "deleted_at IS NULL",
            "watch": ["module_id", "issue_id"]}'),
        ('projects', '{"entity": "project", "project_id": "id", "exclude": ["description_text", "description_html"]}'),
        ('cycles', '{"entity": "cycle", "exclude": ["view_props", "progress_snapshot"]}'),
        ('modules', '{
            "entity": "module",
            "exclude": ["description_text", "description_html", "view_props"],
            "lists": {"member_ids": {"table": "module_members", "key": "module_id", "value": "member_id", "condition": "deleted_at IS NULL"}}}'),
        ('labels', '{"entity": "label"}'),
        ('states', '{"entity": "state"}'))
       AS rules (target, rule);
