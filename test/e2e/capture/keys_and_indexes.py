"""What rules make of their tables' constraints and indexes."""

import json

from harness import roles

NOTES = """
    CREATE TYPE kind AS ENUM ('a', 'b');
    CREATE TABLE issues (id int PRIMARY KEY);
    CREATE TABLE notes (owner_type varchar, type_id int8, kind kind, is_old bool, deleted_at date, owner_id int, body int);
    INSERT INTO notes SELECT 'Issue', 1, 'a', false, NULL, i, 1 FROM generate_series(0, 20) AS i;
    INSERT INTO notes SELECT 'Page', 2, 'b', true, now(), i, 2 FROM generate_series(0, 20) AS i"""
# A condition, the columns before owner_id in the only index, and whether that can be used.
CONDITIONS = [
    ("owner_type = 'Issue'", "owner_type", True), ("'Issue' = owner_type AND body > 0", "owner_type DESC", True),
    ("type_id = 1 AND kind = 'a'", "kind, type_id", True), ("is_old = false", "is_old", True),
    ("deleted_at IS NULL", "deleted_at", True), ("owner_type = 'Issue' OR body = 3", "owner_type", False),
    ("type_id < 2", "type_id", False), ("type_id = 1", "type_id, kind", False)]


def test_a_list_uses_an_index_that_begins_with_what_its_condition_fixes(with_roles):
    scans = "SELECT pg_stat_get_xact_numscans('notes_index'::regclass)"
    with_roles.execute("GRANT EXECUTE ON FUNCTION outbox.flush TO bob")
    with with_roles.connect(user="bob") as session:
        session.execute(NOTES)
        for number, (condition, columns, is_usable) in enumerate(CONDITIONS):
            session.execute(f"DROP INDEX IF EXISTS notes_index; CREATE INDEX notes_index ON notes ({columns}, owner_id)")
            notes = {"table": "notes", "key": "owner_id", "value": "body", "condition": condition}
            session.execute("SELECT outbox.track('issues', %s)", (json.dumps({"lists": {"notes": notes}}),))
            with session.transaction():
                session.execute(f"INSERT INTO issues VALUES ({number}); SELECT outbox.flush()")
                assert (session.execute(scans).fetchone()[0] > 0) == is_usable, condition
    assert [data["notes"] for data in roles.data(with_roles)] == [[1]] * len(CONDITIONS)
