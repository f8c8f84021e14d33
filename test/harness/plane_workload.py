"""Random transactions on every table that demo/plane.sql tracks or lists. The seed decides all statements and keys."""

import random
import uuid

import psycopg

ROWS = 6    # of each table, so that changes meet
# The columns that a new row needs, and the changes of a row. {issues} is the key of a random row of that table.
TABLES = {
    "projects": ({"name": "{text}"}, ["name = {text}", "description_html = to_jsonb({text}::text)"]),
    "cycles": ({"name": "{text}"}, ["name = {text}", "view_props = jsonb_build_object('a', {text})"]),
    "modules": ({"name": "{text}"}, ["name = {text}", "status = 'paused'"]),
    "states": ({"name": "{text}"}, ["color = {text}"]),
    "labels": ({"name": "{text}"}, ["name = {text}"]),
    "issues": ({"name": "{text}", "type_id": "{issue_types}", "description_html": "{long_text}"},
               ["name = {text}", "type_id = {issue_types}", "description_html = {long_text}", "point = coalesce(point, 0) + 1"]),
    "issue_assignees": ({"issue_id": "{issues}", "assignee_id": "{users}"}, ["assignee_id = {users}", "issue_id = {issues}"]),
    "issue_labels": ({"issue_id": "{issues}", "label_id": "{labels}"}, ["label_id = {labels}"]),
    "module_members": ({"module_id": "{modules}", "member_id": "{users}"}, ["member_id = {users}"]),
    "issue_comments": ({"issue_id": "{issues}", "comment_html": "{long_text}"}, ["access = {text}", "comment_html = {long_text}"]),
    "issue_links": ({"issue_id": "{issues}", "url": "{text}"}, ["title = {text}"]),
    "issue_relations": ({"issue_id": "{issues}", "related_issue_id": "{issues}", "relation_type": "'blocks'"},
                        ["relation_type = 'is'"]),
    "file_assets": ({"issue_id": "{issues}", "entity_type": "'ISSUE_ATTACHMENT'"}, ["is_uploaded = NOT is_uploaded"]),
    "cycle_issues": ({"issue_id": "{issues}", "cycle_id": "{cycles}"}, ["cycle_id = {cycles}"]),
    "module_issues": ({"issue_id": "{issues}", "module_id": "{modules}"}, ["module_id = {modules}"]),
}
COMMON_CHANGES = ["updated_at = now()", "deleted_at = now()", "deleted_at = NULL"]
# Issues and their lists get most of the changes.
CHOICES = [*TABLES, *["issues", "issue_assignees", "issue_labels"] * 3]


def key(number):
    return f"'{uuid.UUID(int=number)}'"


def prepare(session):
    for number in range(ROWS):
        session.execute(f"INSERT INTO issue_types (id, name, is_epic) VALUES ({key(number)}, 'type', {number % 2 == 0})")


class Workload:
    def __init__(self, seed):
        self.chance = random.Random(seed)

    def __getitem__(self, name):
        """A value for a placeholder of TABLES."""
        if name == "text":
            return f"'é{self.chance.randrange(1000)}'"
        if name == "long_text":     # stored out of line
            return f"'{self.chance.randbytes(self.chance.choice([10, 4000])).hex()}'"
        return key(self.chance.randrange(ROWS))

    def statement(self):
        table = self.chance.choice(CHOICES)
        columns, changes = TABLES[table]
        rows = "id = {id}" if self.chance.random() < 0.9 else "id <= {id}"
        kind = self.chance.choices(["insert", "update", "delete"], [4, 5, 1])[0]
        if kind == "insert":
            sql = (f"INSERT INTO {table} (id, workspace_id, created_by_id, {', '.join(columns)})"
                   f" VALUES ({{id}}, {{workspace}}, {{users}}, {', '.join(columns.values())}) ON CONFLICT DO NOTHING")
        elif kind == "update":
            sql = f"UPDATE {table} SET updated_by_id = {{users}}, {self.chance.choice(changes * 2 + COMMON_CHANGES)} WHERE {rows}"
        else:
            sql = f"DELETE FROM {table} WHERE {rows}"
        return sql.format_map(self)

    def transaction(self, session):
        """A statement that violates a constraint is rolled back to its savepoint, and so are some others."""
        with session.transaction(force_rollback=self.chance.random() < 0.05):
            for _ in range(self.chance.choice([1, 1, 2, 5, 30])):
                try:
                    with session.transaction(force_rollback=self.chance.random() < 0.05):
                        session.execute(self.statement())
                except psycopg.IntegrityError:
                    pass
