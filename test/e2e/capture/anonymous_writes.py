"""A write that no user has made does not name the row's last editor."""

import json

import pytest

RULE = {"initiator_id": "editor", "initiator_id_setting": "app.person", "initiator_type_setting": "app.type"}
LIST = {"lists": {"tags": {"table": "tags", "key": "issue", "value": "tag"}}}
SYSTEM = "SET LOCAL app.type = 'SYSTEM.JOB';"
USER = "SET LOCAL app.type = 'USER';"
ANONYMOUS = "SET LOCAL outbox.initiator_anonymous = on;"
UPDATE = "UPDATE issues SET version = version + 1;"
ADD_TAG = "INSERT INTO tags (issue, editor) VALUES (1, 'ann');"


@pytest.mark.parametrize("keys, write", [({}, UPDATE), ({"coalesce": True}, UPDATE), (LIST, ADD_TAG)],
                         ids=["plain", "coalescing", "list"])
def test_the_columns_name_the_initiator_unless_the_write_is_anonymous(brokerless, keys, write):
    def last_initiator(transaction):
        session.execute(f"BEGIN; {transaction} COMMIT")
        return session.execute("SELECT initiator_id, initiator_type FROM outbox.event ORDER BY id DESC").fetchone()

    with brokerless.connect() as session:
        session.execute("CREATE TABLE issues (id int PRIMARY KEY, version int, editor text);"
                        "CREATE TABLE tags (tag serial PRIMARY KEY, issue int REFERENCES issues, editor text);"
                        "CREATE INDEX ON tags (issue); INSERT INTO issues VALUES (1, 1, 'ann')")
        session.execute("SELECT outbox.track('issues', %s)", (json.dumps(RULE | keys),))
        assert last_initiator(SYSTEM + ANONYMOUS + write) == (None, "SYSTEM.JOB")
        assert last_initiator(write) == ("ann", "USER")
        assert last_initiator(write + SYSTEM + ANONYMOUS + write) == (None, "SYSTEM.JOB")
        assert last_initiator(SYSTEM + write) == ("ann", "SYSTEM.JOB")
        assert last_initiator(ANONYMOUS + write) == last_initiator(USER + ANONYMOUS + write) == ("ann", "USER")
        assert last_initiator(SYSTEM + "SET LOCAL outbox.initiator_anonymous = off;" + write) == ("ann", "SYSTEM.JOB")
        assert last_initiator(SYSTEM + ANONYMOUS + "SET LOCAL app.person = 'bob';" + write) == ("bob", "SYSTEM.JOB")
        if keys == LIST:        # a change without an ID takes that of an earlier one, and an unset type is USER
            nameless = "INSERT INTO tags (issue) VALUES (1);"
            assert last_initiator(write + USER + nameless) == ("ann", "USER")
            assert last_initiator(USER + write + "SET LOCAL app.type = '';" + nameless) == ("ann", "USER")
