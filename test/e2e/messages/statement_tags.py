"""outbox_relay.initiator_tag: the initiator and the trace context from the comment of the client's statement."""

import random

import psycopg
import pytest

from harness.tagged_sql import TaggedSql
from harness.waiting import wait_until

ANN, BOB = "/*user_id='ann'*/", "/*user_id='bob'*/"
PARENT, OTHER_PARENT = (f"00-0af7651916cd43dd8448eb211c80319c-b7ad6b716920333{digit}-01" for digit in "12")
TRACED = f"/*traceparent='{PARENT}',user_id='ann'*/"
INSERT = "INSERT INTO t DEFAULT VALUES"
SCHEMA = """
    CREATE TABLE t (id serial PRIMARY KEY, name text, initiator_id text, updated_at timestamptz DEFAULT now());
    SELECT outbox.track('t', '{"initiator_id_setting": "app.id", "initiator_type_setting": "app.type"}');
    CREATE TABLE untracked (id int);
    CREATE FUNCTION write() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN INSERT INTO t /*user_id='eve'*/ DEFAULT VALUES; RETURN NULL; END $$"""


class Client:
    def __init__(self, session):
        session.execute(SCHEMA)
        self.session = session
        self.warnings = []
        self._last_id = 0
        session.add_notice_handler(lambda notice: self.warnings.append(notice.message_detail))

    def run(self, *queries, show="initiator_id"):
        """Returns that of each event since the last call."""
        for query in queries:
            self.session.execute(query)
        rows = self.session.execute(f"SELECT id, {show} FROM outbox.event WHERE id > %s ORDER BY id", (self._last_id,)).fetchall()
        self._last_id = rows[-1][0] if rows else self._last_id
        return [shown for _, shown in rows]


@pytest.fixture
def server(start_installed):
    return start_installed(outbox_relay__initiator_tag="user_id")


@pytest.fixture
def client(server):
    with server.connect(prepare_threshold=None) as session:
        yield Client(session)


def test_comments_are_ignored_until_a_superuser_names_the_tag(brokerless):
    with brokerless.connect() as session:
        client = Client(session)
        assert client.run(INSERT + TRACED, show="num_nonnulls(initiator_id, headers)") == [0]
        assert client.run("SET outbox_relay.initiator_tag = 'enduser.id'", f"{INSERT} {ANN} /*enduser.id='7'*/") == ["7"]
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="name of one tag"):
            session.execute("SET outbox_relay.initiator_tag = 'a, b'")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute("SET ROLE pg_monitor; SET outbox_relay.initiator_tag = user_id")


@pytest.mark.core
def test_a_tag_covers_all_that_its_query_string_causes_and_nothing_else(client):
    assert client.run("BEGIN", INSERT + ANN, INSERT + BOB, INSERT, "COMMIT", ANN + INSERT) == ["ann", "bob", None, "ann"]
    assert client.run(f"{INSERT}; {INSERT}; {ANN}", f"{INSERT} {BOB}; {INSERT} {BOB}") == ["ann", "ann", "bob", "bob"]
    client.run("CREATE TRIGGER write AFTER INSERT ON untracked EXECUTE FUNCTION write()")
    assert client.run(f"INSERT INTO untracked VALUES (1) {ANN}", "INSERT INTO untracked VALUES (1)") == ["ann", None]
    assert client.run(f"DO $$ BEGIN {INSERT} {BOB}; COMMIT; EXECUTE $q${INSERT} {BOB}$q$; END $$ {ANN}") == ["ann", "ann"]
    with client.session.cursor().copy(f"COPY t (name) FROM STDIN {ANN}") as copy:
        copy.write(f"{BOB}\n{BOB}\n")
    assert client.run(f"TRUNCATE t {BOB}") == ["ann", "ann", "bob"]
    with pytest.raises(psycopg.errors.DivisionByZero):
        client.run(f"{INSERT}; SELECT 1 / 0 {ANN}")
    assert client.run(INSERT) == [None]
    assert client.warnings == []


def test_prepared_statements_and_pipelines_keep_their_users_apart(client):
    assert client.run(f"PREPARE p AS {INSERT} {ANN}", f"EXECUTE p {BOB}", "EXECUTE p") == ["bob", None]
    client.session.prepare_threshold = 0
    for prepare in False, True:
        with client.session.pipeline():
            for comment in (ANN, BOB, "") * 7:
                client.session.execute(f"INSERT INTO t (name) VALUES (%s) {comment}", ("' /*user_id='eve'*/",), prepare=prepare)
        assert client.run() == ["ann", "bob", None] * 7


def test_a_tag_ranks_below_settings_and_arguments_and_above_columns(client):
    edited = "INSERT INTO t (initiator_id) VALUES ('editor')"
    assert client.run(f"SET LOCAL app.id = set; {edited} {ANN}", edited + ANN, edited) == ["set", "ann", "editor"]
    assert client.run(f"SET LOCAL app.type = 'SYSTEM'; SET LOCAL outbox.initiator_anonymous = on; {edited} {ANN}") == [None]
    for arguments, expected in ("", "ann"), (", initiator_id => 'bob'", "bob"), (", initiator_type => 'SYSTEM'", None):
        assert client.run(f"SELECT outbox.emit('a.b', '1'{arguments}) {ANN}") == [expected]

    traced = f"{INSERT} /*traceparent='{PARENT}',tracestate='a%3D1%2Cb%3D2'*/"
    assert client.run(traced, f"SET LOCAL outbox_relay.traceparent = '{OTHER_PARENT}'; {traced}", f"{INSERT} /*traceparent='x'*/",
                      INSERT, show="headers") == [
        {"traceparent": PARENT, "tracestate": "a=1,b=2"}, {"traceparent": OTHER_PARENT}, None, None]


def test_events_that_wait_keep_the_tags_of_their_statements(client):
    both = "concat(initiator_id, headers ->> 'traceparent')"
    for rule in ('{"coalesce": true}', '{"serialize": "commit", "enrich": {"n": "1"}}',
                 '{"lists": {"ids": {"table": "untracked", "key": "id", "value": "id"}}}'):
        client.run(f"SELECT outbox.track('t', '{rule}')")
        assert client.run("BEGIN", INSERT + TRACED, INSERT + BOB, INSERT, f"COMMIT /*traceparent='{OTHER_PARENT}',user_id='eve'*/",
                          show=both) == ["ann" + PARENT, "bob", ""]
    assert client.run("BEGIN", f"INSERT INTO untracked VALUES (1) {TRACED}", f"COMMIT {BOB}", show=both) == ["ann" + PARENT]
    client.run(f"SELECT outbox.schedule('k', now() + '1 day', 'a.b', '1') {TRACED}")
    assert client.session.execute(f"SELECT {both} FROM outbox.scheduled").fetchall() == [("ann" + PARENT,)]


def test_a_deferred_trigger_gets_the_user_that_the_transaction_agrees_on(client):
    client.run("CREATE CONSTRAINT TRIGGER write AFTER INSERT ON untracked INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION write()")
    insert = "INSERT INTO untracked VALUES (1)"
    client.session.execute(f"INSERT INTO untracked VALUES (%s) {BOB}", (1,))       # commits in a message without a query string
    assert client.run(insert + ANN, insert) == ["bob", "ann", None]
    for second, commit, expected in (ANN, "", "ann"), (ANN, ANN, "ann"), (ANN, BOB, None), (BOB, BOB, None), ("", "", None):
        assert client.run("BEGIN", insert + ANN, insert + second, "SELECT 1", f"COMMIT {commit}") == [expected] * 2
    assert client.run("BEGIN", insert + TRACED, "COMMIT", show="headers") == [{"traceparent": PARENT}]
    for comment, expected in ("", "ann"), (BOB, None):
        assert client.run("BEGIN", insert + ANN, f"SET CONSTRAINTS ALL IMMEDIATE {comment}", "COMMIT") == [expected]
    loop = f"DECLARE n int; BEGIN FOR n IN {INSERT} RETURNING id LOOP END LOOP;"      # runs in a portal of its own
    client.run(f"CREATE OR REPLACE FUNCTION write() RETURNS trigger LANGUAGE plpgsql AS $$ {loop} RETURN NULL; END $$")
    assert client.run("BEGIN", insert + ANN, insert + ANN, "COMMIT") == ["ann", "ann"]
    assert client.run("BEGIN", INSERT + ANN, f"DO $$ {loop} END $$ {BOB}", "COMMIT") == ["ann", "bob"]


def test_whoever_publishes_older_changes_is_not_their_initiator(client):
    client.run(f"ALTER TABLE t DISABLE TRIGGER USER; {INSERT}",
               "ALTER TABLE t ENABLE TRIGGER USER")
    assert client.run(f"SELECT outbox.reconcile('t', (SELECT updated_at - interval '1 us' FROM t)) {ANN}") == [None]
    insert = "INSERT INTO box (event_type, payload) VALUES ('a.b', '1')"
    client.run("CREATE TABLE box (id serial PRIMARY KEY, event_type text, payload jsonb, processed_at timestamptz)", insert)
    assert client.run(f"SELECT outbox.adopt('box') {ANN}", insert + BOB) == [None, "bob"]


def test_a_worker_has_no_tags(client):
    client.run(f"CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql AS $$ {INSERT} {BOB} $$",
               """SELECT outbox.create_relay('h', '{"handler": "public.handle", "event_types": "a.b"}')""")
    client.session.execute(f"SELECT outbox.emit('a.b', '1') {ANN}")
    wait_until(lambda: client.session.execute("SELECT FROM t").rowcount, 120, "the handler has run")
    assert client.run() == ["ann", None]


def test_a_tag_is_decoded_or_else_ignored_with_one_warning(client):
    insert = "INSERT INTO t (name) VALUES ('a'), ('b')"
    for comment, expected in {" a='1', user_id='zo%C3%ab%20%2A%2F' ": "zoë */", r"user_id='o\'ë+1'": "o'ë+1",
                              f"user_id='{'%41' * 255}'": "A" * 255, "other_user_id='7'": None, "user_id=''": None,
                              r"path='\',user_id=\'7'": None, "by user_id": None, "dbapi_threadsafety=2,user_id=42": "42",
                              "user_id=UUID('0-f')": "0-f", "user_id=None": None, "user_id='a%%40b'": "a@b"}.items():
        assert (client.run(f"{insert} /*{comment}*/"), client.warnings) == ([expected] * 2, []), comment
    values = "a%00b", "%0A", "%FF", "%C3", "%ED%A0%80", "%", "%4", "%-1", "%zz", "a" * 256, "a" * 10**6
    for cause, comments in {"URL-encoded": [f"/*user_id='{value}'*/" for value in values],
                            "format": ["/*path:/a,user_id:7*/", "/*a:b,user_id='7'*/", "/*user_id=a b*/", f"/* {ANN} */"],
                            "several": [ANN + BOB + ANN, f"{ANN}; SELECT {BOB}", "/*user_id='7',user_id=''*/"]}.items():
        for comment in comments:
            assert client.run(insert + comment) == [None, None], comment
            assert cause in client.warnings.pop() and not client.warnings, comment


def test_a_value_is_converted_to_the_encoding_of_the_database(server):
    server.execute("CREATE DATABASE latin TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'")
    with server.connect("latin", client_encoding="UTF8") as session:
        session.execute("CREATE EXTENSION outbox_relay")
        assert Client(session).run(f"{INSERT} /*user_id='ë%C3%AB'*/", f"{INSERT} /*user_id='%E2%82%AC'*/") == ["ëë", None]


def test_a_change_of_the_string_syntax_turns_no_value_into_a_tag(server, client):
    if server.version_number() >= 190000:
        pytest.skip("PostgreSQL 19 has only standard strings")
    standard = r"INSERT INTO t (name) VALUES ('\' || $$' /*user_id='eve'*/ $$)"
    escaped = r"""INSERT INTO t (name) VALUES ('\' /*user_id='||'*/')"""
    assert client.run(standard + ANN) == ["ann"]
    assert client.run(f"SET standard_conforming_strings = off; {standard}", INSERT + BOB,
                      f"SET standard_conforming_strings = on; {escaped}", standard) == [None, "bob", None, None]


def test_a_tag_counts_exactly_where_the_server_sees_a_comment(client):
    queries, chance = TaggedSql(client.session), random.Random(1)
    for _ in range(500):
        queries.check_one(chance)
    assert len(queries.places) == 4
