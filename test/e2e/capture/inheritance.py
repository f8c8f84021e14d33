"""The rows of an ordinary inheritance child are no part of its parent's events, and whatever reads the parent says so."""

import pytest

from harness import roles
from harness.postgres import Postgres

TABLES = """CREATE TABLE issues (id int PRIMARY KEY, updated_at timestamptz DEFAULT now());
            CREATE TABLE tags (issue int, tag text, PRIMARY KEY (issue, tag))"""
TRACK_LIST = """SELECT outbox.track('issues', '{"lists": {"tags": {"table": "tags", "key": "issue", "value": "tag"}}}')"""
READERS = {"outbox.backfill()": """SELECT outbox.backfill('issues', '{"relay": "sink"}')""",
           "outbox.reconcile()": "SELECT outbox.reconcile('issues')"}


def problems(pg: Postgres) -> list[tuple[str, str]]:
    return pg.execute("SELECT problem, detail FROM outbox.problems() WHERE relay IS NULL")


@pytest.mark.core
def test_the_children_of_a_tracked_table_are_reported(with_roles):
    pg = with_roles
    roles.run(pg, "ann", f"{TABLES}; CREATE TABLE old_issues (PRIMARY KEY (id)) INHERITS (issues)")
    assert roles.warnings(pg, "ann", "SELECT outbox.track('issues')") == ['rows of table "old_issues" make no events']
    for function, call in READERS.items():
        assert roles.warnings(pg, "ann", call) == [f'{function} does not read the children of table "issues"']
    assert problems(pg) == [
        ("capture disabled", "1 of the inheritance children of tracked or adopted tables, such as ann.old_issues")]

    roles.track(pg, "ann", "old_issues", condition="false")
    assert problems(pg) == []


def test_the_hint_suggests_tracking_only_for_a_child_that_can_be_tracked(brokerless):
    brokerless.execute(f"""{TABLES}; SELECT outbox.track('issues');
                           CREATE FOREIGN DATA WRAPPER nothing; CREATE SERVER remote FOREIGN DATA WRAPPER nothing""")
    hints = []
    with brokerless.connect() as session:
        session.add_notice_handler(lambda notice: hints.append(notice.message_hint))
        session.execute("CREATE TABLE old_issues () INHERITS (issues)")
        session.execute("CREATE TEMPORARY TABLE draft_issues () INHERITS (issues)")
        session.execute("CREATE FOREIGN TABLE remote_issues () INHERITS (issues) SERVER remote")
    assert ["outbox.track()" in hint for hint in hints] == [True, False, False]


def test_a_child_hides_what_its_parent_hides(with_roles):
    pg = with_roles
    roles.run(pg, "ann", """CREATE TABLE staff (id int PRIMARY KEY, name text, salary int, phone text);
                            CREATE TABLE managers (level int, PRIMARY KEY (id)) INHERITS (staff)""")
    roles.track(pg, "ann", "staff", exclude=["salary"], mask={"phone": "redact"})
    assert roles.warnings(pg, "ann", "SELECT outbox.track('managers'); INSERT INTO managers VALUES (1, 'a', 2, 'b', 3)") == []
    assert roles.data(pg) == [{"id": 1, "name": "a", "level": 3}]


def test_the_children_of_the_table_of_a_list_are_reported(with_roles):
    pg = with_roles
    roles.run(pg, "ann", f"{TABLES}; CREATE TABLE old_tags () INHERITS (tags)")
    for call in (TRACK_LIST, *READERS.values(), """SELECT outbox.preview('issues', 'insert', NULL, '{"id": 1}')"""):
        assert roles.warnings(pg, "ann", call) == ['list "tags" omits the children of table "tags"']
    assert problems(pg) == [
        ("capture disabled", "a list of table ann.issues omits the rows in the chunks or inheritance children of table ann.tags")]

    roles.run(pg, "ann", "ALTER TABLE old_tags NO INHERIT tags")
    assert (roles.warnings(pg, "ann", READERS["outbox.reconcile()"]), problems(pg)) == ([], [])
    for command, child in (("ALTER TABLE old_tags INHERIT tags", "old_tags"),
                           ("CREATE TABLE new_tags () INHERITS (tags)", "new_tags")):
        assert roles.warnings(pg, "ann", command) == [f'lists in table "tags" omit the rows of table "{child}"']


def test_only_a_superuser_s_catalog_makes_a_hypertable(with_roles):
    pg = with_roles
    pg.execute("CREATE SCHEMA _timescaledb_catalog AUTHORIZATION bob")
    roles.run(pg, "bob",
              "CREATE TABLE _timescaledb_catalog.hypertable (schema_name, table_name) AS VALUES (name 'ann', name 'issues')")
    roles.run(pg, "ann", f"{TABLES}; CREATE TABLE old_issues () INHERITS (issues)")
    assert roles.warnings(pg, "ann", "SELECT outbox.track('issues')") == ['rows of table "old_issues" make no events']
