"""What people do in the tracker, written as Plane writes it: (sentence, SQL, the types of its events).

Plane's requests are not atomic, so a step may have several transactions, which COMMIT separates."""

WORKSPACE = "11111111-0000-4000-8000-000000000001"
PROJECT = "22222222-0000-4000-8000-000000000001"
ADA = "aaaaaaaa-0000-4000-8000-000000000001"
BEN = "bbbbbbbb-0000-4000-8000-000000000002"
CLEO = "cccccccc-0000-4000-8000-000000000003"
TODO = "33333333-0000-4000-8000-000000000001"
DOING = "34343434-0000-4000-8000-000000000002"
BUG = "44444444-0000-4000-8000-000000000001"
EPIC_TYPE = "e0e0e0e0-0000-4000-8000-000000000001"
ISSUE = "55555555-0000-4000-8000-000000000001"
EPIC = "5e5e5e5e-0000-4000-8000-000000000002"
COMMENT = "66666666-0000-4000-8000-000000000001"
SPRINT_1 = "77777777-0000-4000-8000-000000000001"
SPRINT_2 = "78787878-0000-4000-8000-000000000002"
MODULE = "88888888-0000-4000-8000-000000000001"
SCREENSHOT = "99999999-0000-4000-8000-000000000001"
PLACE = f"'{WORKSPACE}', '{PROJECT}'"

# A background task does this after almost every action.
TOUCH = f"UPDATE issues SET updated_at = clock_timestamp() WHERE id = '{ISSUE}'"


def save_list(table: str, column: str, values: list[str], atomic: bool = False) -> str:
    """Soft-deletes all links, and inserts the new list in bulk. Neither sets updated_by_id."""
    rows = ", ".join(f"({PLACE}, '{ISSUE}', '{value}', '{ADA}')" for value in values)
    return f"""
        UPDATE {table} SET deleted_at = now() WHERE issue_id = '{ISSUE}' AND deleted_at IS NULL;
        {"" if atomic else "COMMIT;"}
        INSERT INTO {table} (workspace_id, project_id, issue_id, {column}, created_by_id) VALUES {rows};
        COMMIT;
        {TOUCH}"""


STEPS = [
    ("Ada creates a project", f"""
        INSERT INTO projects (id, workspace_id, name, identifier, created_by_id)
            VALUES ('{PROJECT}', '{WORKSPACE}', 'Web app', 'WEB', '{ADA}')""",
     ["project.created"]),
    ("Ada sets up the board: two states, a label, and a type for epics (types make no events)", f"""
        INSERT INTO states (id, workspace_id, project_id, name, "group", created_by_id) VALUES
            ('{TODO}', {PLACE}, 'Todo', 'unstarted', '{ADA}'), ('{DOING}', {PLACE}, 'In progress', 'started', '{ADA}');
        INSERT INTO labels (id, workspace_id, name, color, created_by_id)
            VALUES ('{BUG}', '{WORKSPACE}', 'bug', '#d00', '{ADA}');
        INSERT INTO issue_types (id, workspace_id, project_id, name, is_epic)
            VALUES ('{EPIC_TYPE}', {PLACE}, 'Epic', true)""",
     ["state.created", "state.created", "label.created"]),
    ("Ada files an issue", f"""
        INSERT INTO issues (id, workspace_id, project_id, state_id, name, priority, sequence_id, created_by_id)
            VALUES ('{ISSUE}', {PLACE}, '{TODO}', 'Login fails on Safari', 'high', 1, '{ADA}')""",
     ["workitem.created"]),
    ("Ada assigns Ben and Cleo with one INSERT: one event, with the list as it was",
     save_list("issue_assignees", "assignee_id", [BEN, CLEO]),
     ["workitem.updated"]),
    ("Ada labels it",
     save_list("issue_labels", "label_id", [BUG]),
     ["workitem.updated"]),
    ("Ada adds herself. Plane empties the list and fills it again, in two transactions: one event each",
     save_list("issue_assignees", "assignee_id", [ADA, BEN, CLEO]),
     ["workitem.updated", "workitem.updated"]),
    ("In an atomic request, saving the same list makes no event",
     save_list("issue_assignees", "assignee_id", [ADA, BEN, CLEO], atomic=True),
     []),
    ("Ben comments and adds a link. The background task that sets updated_at makes no event", f"""
        INSERT INTO issue_comments (id, workspace_id, project_id, issue_id, actor_id, comment_stripped, created_by_id)
            VALUES ('{COMMENT}', {PLACE}, '{ISSUE}', '{BEN}', 'It is the cookie banner.', '{BEN}');
        COMMIT;
        INSERT INTO issue_links (workspace_id, project_id, issue_id, url, created_by_id)
            VALUES ({PLACE}, '{ISSUE}', 'https://example.org/cookies', '{BEN}');
        COMMIT;
        {TOUCH}""",
     ["workitem.comment.created", "workitem.link.created"]),
    ("Ben starts to upload a screenshot, and has a new portrait, which is no attachment: no event", f"""
        INSERT INTO file_assets (id, workspace_id, issue_id, asset, entity_type, created_by_id)
            VALUES ('{SCREENSHOT}', '{WORKSPACE}', '{ISSUE}', 'banner.png', 'ISSUE_ATTACHMENT', '{BEN}');
        COMMIT;
        INSERT INTO file_assets (workspace_id, user_id, asset, entity_type, is_uploaded, created_by_id)
            VALUES ('{WORKSPACE}', '{BEN}', 'ben.jpg', 'USER_AVATAR', true, '{BEN}')""",
     []),
    ("The upload ends", f"""
        UPDATE file_assets SET is_uploaded = true, updated_at = now() WHERE id = '{SCREENSHOT}'""",
     ["workitem.attachment.created"]),
    ("Ben edits the description, which events leave out", f"""
        UPDATE issues SET description_html = '<p>Only with the banner.</p>', updated_by_id = '{BEN}', updated_at = now()
         WHERE id = '{ISSUE}'""",
     ["workitem.updated"]),
    ("Ben starts on it: state and date change at once", f"""
        UPDATE issues SET state_id = '{DOING}', start_date = '2025-01-15', updated_by_id = '{BEN}', updated_at = now()
         WHERE id = '{ISSUE}'""",
     ["workitem.updated"]),
    ("Ada saves it again, with nothing changed: no event", f"""
        UPDATE issues SET name = name, updated_by_id = '{ADA}', updated_at = now() WHERE id = '{ISSUE}'""",
     []),
    ("Ada plans an epic, which the issue relates to", f"""
        INSERT INTO issues (id, workspace_id, project_id, state_id, type_id, name, sequence_id, created_by_id)
            VALUES ('{EPIC}', {PLACE}, '{TODO}', '{EPIC_TYPE}', 'A login without cookies', 2, '{ADA}');
        INSERT INTO issue_relations (workspace_id, project_id, issue_id, related_issue_id, relation_type, created_by_id)
            VALUES ({PLACE}, '{ISSUE}', '{EPIC}', 'relates_to', '{ADA}')""",
     ["epic.created", "workitem.relation.created"]),
    ("Ada plans two sprints and a module, whose member is Ben", f"""
        INSERT INTO cycles (id, workspace_id, project_id, name, created_by_id)
            VALUES ('{SPRINT_1}', {PLACE}, 'Sprint 1', '{ADA}'), ('{SPRINT_2}', {PLACE}, 'Sprint 2', '{ADA}');
        COMMIT;
        INSERT INTO modules (id, workspace_id, project_id, name, created_by_id) VALUES ('{MODULE}', {PLACE}, 'Login', '{ADA}');
        COMMIT;
        INSERT INTO module_members (workspace_id, project_id, module_id, member_id, created_by_id)
            VALUES ({PLACE}, '{MODULE}', '{BEN}', '{ADA}')""",
     ["cycle.created", "cycle.created", "module.created", "module.updated"]),
    ("Ada puts the issue into the module and into sprint 1, then moves it to sprint 2", f"""
        INSERT INTO module_issues (workspace_id, project_id, issue_id, module_id, created_by_id)
            VALUES ({PLACE}, '{ISSUE}', '{MODULE}', '{ADA}');
        COMMIT;
        INSERT INTO cycle_issues (workspace_id, project_id, issue_id, cycle_id, created_by_id)
            VALUES ({PLACE}, '{ISSUE}', '{SPRINT_1}', '{ADA}');
        COMMIT;
        UPDATE cycle_issues SET cycle_id = '{SPRINT_2}' WHERE issue_id = '{ISSUE}'""",
     ["workitem.module.added", "workitem.cycle.added", "workitem.cycle.moved"]),
    ("In an atomic request, Ada takes Cleo off the issue: one event",
     save_list("issue_assignees", "assignee_id", [ADA, BEN], atomic=True),
     ["workitem.updated"]),
    ("The issue turns out to be an epic itself", f"""
        UPDATE issues SET type_id = '{EPIC_TYPE}', updated_by_id = '{ADA}' WHERE id = '{ISSUE}'""",
     ["epic.updated"]),
    ("An import brings three issues; its initiator is the system", f"""
        SET LOCAL plane.initiator_type = 'SYSTEM.IMPORT';
        INSERT INTO issues (workspace_id, project_id, state_id, name, sequence_id, external_source, external_id)
            SELECT {PLACE}, '{TODO}', 'Imported issue ' || i, 2 + i, 'github', i::text
              FROM generate_series(1, 3) AS i""",
     ["workitem.created", "workitem.created", "workitem.created"]),
    ("Ada deletes the comment: a soft delete is the deleted event", f"""
        UPDATE issue_comments SET deleted_at = now(), updated_by_id = '{ADA}' WHERE id = '{COMMENT}'""",
     ["workitem.comment.deleted"]),
]
ROLLED_BACK = ("Ben renames the issue and thinks better of it (ROLLBACK): no event", f"""
        UPDATE issues SET name = 'Never mind', updated_by_id = '{BEN}' WHERE id = '{ISSUE}'""")
