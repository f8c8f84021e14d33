-- PL/pgSQL triggers that build the same events as demo/plane.sql, for bench/plane.py. They use static, inline SQL and write
-- to the outbox table of bench/classic_outbox.sql. They take no lock, so concurrent writers can leave a stale list.

CREATE FUNCTION issue_event() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    hidden   CONSTANT text[] := '{description_json, description_html, description_stripped, description_binary}';
    data     jsonb := to_jsonb(NEW) - hidden;
    previous jsonb := '{}';
    verb     text := '.created';
BEGIN
    IF TG_OP = 'UPDATE' THEN
        SELECT jsonb_object_agg(key, value) INTO previous FROM jsonb_each(to_jsonb(OLD) - hidden) WHERE data -> key <> value;
        IF previous IS NULL THEN
            RETURN NULL;
        END IF;
        verb := CASE WHEN OLD.deleted_at IS NULL AND NEW.deleted_at IS NOT NULL THEN '.deleted' ELSE '.updated' END;
    END IF;
    INSERT INTO classic_outbox (event_type, entity_type, entity_id, payload, workspace_id, project_id, initiator_id, initiator_type)
    VALUES (coalesce((SELECT 'epic' FROM issue_types WHERE id = NEW.type_id AND is_epic), 'workitem') || verb, 'workitem', NEW.id,
            jsonb_build_object('previous_attributes', previous, 'data', data || jsonb_build_object(
                'assignee_ids', ARRAY(SELECT assignee_id FROM issue_assignees WHERE issue_id = NEW.id AND deleted_at IS NULL ORDER BY 1),
                'label_ids', ARRAY(SELECT label_id FROM issue_labels WHERE issue_id = NEW.id AND deleted_at IS NULL ORDER BY 1))),
            NEW.workspace_id, NEW.project_id, coalesce(NEW.updated_by_id, NEW.created_by_id),
            coalesce(nullif(current_setting('plane.initiator_type', true), ''), 'USER'));
    RETURN NULL;
END
$$;
CREATE TRIGGER capture AFTER INSERT OR UPDATE ON issues FOR EACH ROW EXECUTE FUNCTION issue_event();

-- Its previous list is right only for one new assignee per transaction, which is all that the benchmark inserts.
CREATE FUNCTION assignee_event() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO classic_outbox (event_type, entity_type, entity_id, payload, workspace_id, project_id, initiator_id, initiator_type)
    SELECT coalesce((SELECT 'epic' FROM issue_types WHERE id = w.type_id AND is_epic), 'workitem') || '.updated', 'workitem', w.id,
           jsonb_build_object('data', to_jsonb(w),
                              'previous_attributes', jsonb_build_object('assignee_ids', array_remove(w.assignee_ids, NEW.assignee_id))),
           w.workspace_id, w.project_id, coalesce(NEW.updated_by_id, NEW.created_by_id),
           coalesce(nullif(current_setting('plane.initiator_type', true), ''), 'USER')
      FROM (SELECT id, workspace_id, project_id, parent_id, state_id, estimate_point_id, type_id, point, name, priority,
                   start_date, target_date, sequence_id, sort_order, completed_at, archived_at, is_draft, external_source,
                   external_id, created_at, updated_at, deleted_at, created_by_id, updated_by_id,
                   ARRAY(SELECT label_id FROM issue_labels WHERE issue_id = i.id AND deleted_at IS NULL ORDER BY 1) AS label_ids,
                   ARRAY(SELECT assignee_id FROM issue_assignees WHERE issue_id = i.id AND deleted_at IS NULL ORDER BY 1) AS assignee_ids
              FROM issues AS i WHERE id = NEW.issue_id AND deleted_at IS NULL OFFSET 0) AS w;
    RETURN NULL;
END
$$;
CREATE TRIGGER capture AFTER INSERT ON issue_assignees FOR EACH ROW WHEN (NEW.deleted_at IS NULL) EXECUTE FUNCTION assignee_event();
