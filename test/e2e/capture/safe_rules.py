"""In both editions, a rule hides secrets until it names them, and a new call gives up nothing that it does not name."""

import json
import random
import re

import psycopg
import pytest

from harness import editions, seeds

REFUSED = psycopg.errors.InvalidParameterValue


@pytest.fixture(params=editions.EDITIONS)
def db(request, make_server):
    with editions.connected(make_server, request.param) as edition:
        yield edition


def published(db, table="users"):
    """The columns in the event of a new row."""
    db.run(f"INSERT INTO {table} (id) SELECT coalesce(max(id), 0) + 1 FROM {table}")
    return " ".join(db.news()[-1][2]["data"])


@pytest.mark.core
def test_a_secret_is_hidden_until_the_rule_names_it(db):
    db.run("""CREATE TABLE users (id int PRIMARY KEY, password_hash text, "apiKey" uuid, token_count int, has_password bool,
                                  iban text, iban_new text, iban_country text,
                                  tail text GENERATED ALWAYS AS (right(iban, 4)) STORED)""")
    rule = db.track("users", {"exclude": ["iban"]})
    assert db.hidden("users") == ["password_hash", "apiKey", "iban_new", "tail"]
    assert published(db) == "id token_count has_password iban_country"

    db.run("ALTER TABLE users ADD token_hash bytea, ADD iban_digits text, ADD note text")
    db.run("ALTER TABLE users RENAME password_hash TO pw")
    assert published(db) == "id token_count has_password iban_country note"
    db.track("users", {"exclude": ["iban"]})
    db.track("users", rule | {"hidden": None})
    assert db.hidden("users") == ["pw", "apiKey", "iban_new", "tail", "token_hash", "iban_digits"]
    assert db.run("SELECT problem FROM outbox.problems() WHERE problem ~ 'rule|capture'") == []

    db.alter_rule("users", {"include": ["pw", "iban"]})
    assert published(db) == "id pw token_count has_password iban iban_country note"
    db.alter_rule("users", {"columns": ["id", "tail"]})
    assert (published(db), db.hidden("users")) == ("id tail", [])


def test_a_secret_key_is_refused_unless_the_call_names_it(db):
    db.run("CREATE TABLE django_session (session_key text PRIMARY KEY, n int)")
    db.run("CREATE TABLE users (id int PRIMARY KEY, owner_id int)")
    for rule in {}, {"exclude": ["session_key"]}:
        with pytest.raises(REFUSED, match='key "session_key" of table .* looks like a secret'):
            db.track("django_session", rule)
    db.track("django_session", {"entity_id": "session_key"})
    db.track("users", {"exclude": ["id"]})
    db.run("ALTER TABLE users ADD team_id int")
    assert published(db) == "owner_id team_id"


def test_a_call_that_would_give_something_up_must_name_it(db):
    db.run("CREATE TABLE users (id int PRIMARY KEY, phone text, email text, org int)")
    rule = {"exclude": ["phone"], "workspace_id": "org"}
    db.track("users", rule)
    db.track("users", rule)
    for call, argument, message in ((db.track, {"workspace_id": "org"}, r'hidden columns: \["phone"\]'),
                                    (db.track, rule | {"exclude": None}, "hidden columns"),
                                    (db.alter_rule, {"exclude": ["email"]}, "hidden columns"),
                                    (db.track, {"exclude": ["phone"]}, 'lose the key "workspace_id"'),
                                    (db.track, rule | {"include": ["phone"]}, '"exclude" hides it')):
        with pytest.raises(REFUSED, match=message):
            call("users", argument)
    db.run("ALTER TABLE users RENAME TO people")
    with pytest.raises(REFUSED, match='lose the key "entity"'):
        db.track("people", rule)
    db.track("people", {"entity": "users", "include": ["phone"], "workspace_id": None})
    assert published(db, "people") == "id phone email org"


def test_a_new_key_must_be_named(db):
    db.run("CREATE TABLE users (id int PRIMARY KEY, email text NOT NULL DEFAULT 'a')")
    db.track("users", {"exclude": ["email"]})
    db.run("ALTER TABLE users DROP CONSTRAINT users_pkey, ADD PRIMARY KEY (email)")
    with pytest.raises(REFUSED, match='lose the key "entity_id"'):
        db.track("users", {"exclude": ["email"]})
    db.run("CREATE TABLE t (id int PRIMARY KEY, iban text, workspace_id text GENERATED ALWAYS AS (iban) STORED)")
    with pytest.raises(REFUSED, match='key "workspace_id" of table .* looks like a secret'):
        db.track("t", {"exclude": ["iban"]})
    assert db.track("t", {"exclude": ["iban"], "workspace_id": None})["hidden"] == ["workspace_id"]


def test_a_table_that_was_rebuilt_or_lost_its_triggers_is_protected_too(db):
    copy = "CREATE TABLE copy (LIKE users INCLUDING ALL); INSERT INTO copy TABLE users"
    db.run("CREATE TABLE users (id int PRIMARY KEY, phone text, password text); INSERT INTO users VALUES (1)")
    db.track("users", {"exclude": ["phone"]})
    db.run("ALTER TABLE users RENAME password TO x; INSERT INTO users VALUES (2)")
    for loss in (f"{copy}; DROP TABLE users; ALTER TABLE copy RENAME TO users",
                 'DROP TRIGGER "!outbox_capture" ON users; DROP TRIGGER "!outbox_capture_truncate" ON users',
                 f"{copy}; ALTER TABLE users RENAME TO old; ALTER TABLE copy RENAME TO users"):
        db.run(loss)
        with pytest.raises(REFUSED, match=r'hidden columns: \["phone"\]'):
            db.track("users")
        db.track("users", {"exclude": ["phone"]})
        assert published(db) == "id", loss


def test_a_new_name_of_the_table_counts_immediately(db):
    db.run("CREATE TABLE visits (id int PRIMARY KEY, code text); SELECT outbox.track('visits')")
    db.run("ALTER TABLE visits RENAME TO tokens")
    assert published(db, "tokens") == "id"


@pytest.mark.parametrize("db", ["extension"], indirect=True)
def test_a_mask_is_given_up_only_by_name(db):
    db.run("CREATE TABLE users (id int PRIMARY KEY, email text); CREATE TABLE notes (id int, body text)")
    notes = {"table": "notes", "key": "id", "value": "body"}
    rule = {"columns": ["id", "email"], "mask": {"email": "redact"}, "lists": {"notes": notes | {"mask": {"body": "redact"}}}}
    db.track("users", rule)
    for changes, message in ({"mask": None}, "hidden columns"), ({"lists": {"notes": notes}}, 'masked column "body"'):
        with pytest.raises(REFUSED, match=message):
            db.track("users", rule | changes)
    assert not db.track("users", rule | {"mask": None, "include": "email", "lists": {"notes": notes | {"mask": None}}})["mask"]


@pytest.mark.parametrize("db", ["extension"], indirect=True)
def test_sql_gets_a_secret_only_by_its_name_or_in_a_function_for_the_table(db):
    db.run("""CREATE TABLE users (id int PRIMARY KEY, password text DEFAULT 'p', card text);
              CREATE FUNCTION has_password(users) RETURNS bool STABLE RETURN $1.password IS NOT NULL""")
    for query, data in (("SELECT * FROM users WHERE id = $1.id AND has_password($1)", {"id": 1, "card": None}),
                        ("SELECT to_jsonb($1)", {"id": 1, "password": None, "card": None}),
                        ("SELECT id, password FROM users", {"id": 1, "password": "p"})):
        db.run("SELECT outbox.untrack('users', if_exists => true); TRUNCATE users")
        db.track("users", {"data_query": query})
        db.run("INSERT INTO users VALUES (1)")
        assert db.news()[0][2]["data"] == data
    db.track("users", {"exclude": ["card"], "data_query": "SELECT jsonb_set(to_jsonb($1), $${card}$$, $$null$$)"})
    with pytest.raises(psycopg.errors.DependentObjectsStillExist, match='publish column "pan"'):
        db.run("ALTER TABLE users RENAME card TO pan")


def test_a_child_hides_what_its_parent_does_and_a_reset_database_starts_afresh(db):
    tables = "CREATE TABLE users (id int PRIMARY KEY, phone text); CREATE TABLE staff (PRIMARY KEY (id)) INHERITS (users)"
    db.run(tables)
    db.track("users", {"exclude": ["phone"]})
    db.track("staff")
    assert published(db, "staff") == "id"
    db.run("DROP TABLE users, staff; " + tables)
    db.track("users")
    assert published(db) == "id phone"


@pytest.mark.since(17)
def test_a_new_expression_hides_a_generated_column(db):
    db.run("CREATE TABLE users (id int PRIMARY KEY, iban text, tag text GENERATED ALWAYS AS ('x') STORED)")
    db.track("users", {"exclude": ["iban"]})
    assert published(db) == "id tag"
    db.run("ALTER TABLE users ALTER tag SET EXPRESSION AS (iban)")
    assert published(db) == "id"


@pytest.mark.since(18)
def test_an_unvalidated_key_is_none_and_a_virtual_column_can_be_excluded(db):
    db.run("""CREATE TABLE users (id int UNIQUE, twice int GENERATED ALWAYS AS (2 * id) VIRTUAL); INSERT INTO users VALUES (NULL);
              ALTER TABLE users ADD NOT NULL id NOT VALID""")
    with pytest.raises(psycopg.errors.InvalidTableDefinition, match="no primary key"):
        db.track("users")
    db.run("DELETE FROM users; ALTER TABLE users VALIDATE CONSTRAINT users_id_not_null")
    assert db.track("users", {"exclude": ["twice"]})["exclude"] == ["twice"]
    assert published(db) == "id"


def test_an_initiator_can_be_one_member_of_a_json_setting_but_never_an_object(db):
    db.run("CREATE TABLE users (id int PRIMARY KEY)")
    for name in "auth.uid()", "user_id", "request.jwt.claims->>", "a..b":
        with pytest.raises(REFUSED, match="not the name of a setting"):
            db.track("users", {"initiator_id_setting": name})
    db.track("users", {"initiator_id_setting": ["request.jwt.claims->>sub", "request.jwt.claims"],
                       "initiator_type_setting": "request.jwt.claims ->> 'role'"})
    guid = "{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}"
    for claims, initiator in (('{"sub": "ann", "role": "ADMIN", "email": "a@b.c"}', ("ann", "ADMIN")),
                              ('{"sub": 7}', ("7", "USER")),
                              (' { "sub": {"a": 1}}', (None, "USER")), ("{}", (None, "USER")), ("", (None, "USER")),
                              (guid, (guid, "USER"))):
        db.run("SELECT set_config('request.jwt.claims', %s, false)", (claims,))
        db.run("INSERT INTO users SELECT count(*) FROM users")
        assert db.news("initiator_id, initiator_type") == [initiator], claims


def test_numbers_are_strings_also_in_arrays_and_composites(db):
    db.run("""CREATE DOMAIN cents AS bigint; CREATE TYPE price AS (amount numeric, places int, tags bigint[], note json);
              CREATE TABLE users (id int PRIMARY KEY, ids bigint[], few int[], costs cents[], prices price[], none price)""")
    db.track("users", {"numbers": "string"})
    db.run("""INSERT INTO users VALUES (1, '{{9007199254740993, NULL}, {2, 3}}', '{1}', '{5}',
                                        ARRAY[(1.10, 2, '{}', '{"n": 1}')::price, ('NaN', NULL, '{7}', NULL)::price, NULL])""")
    assert db.news()[0][2]["data"] == {
        "id": 1, "ids": [["9007199254740993", None], ["2", "3"]], "few": [1], "costs": ["5"], "none": None,
        "prices": [{"amount": "1.10", "places": 2, "tags": [], "note": {"n": 1}},
                   {"amount": "NaN", "places": None, "tags": ["7"], "note": None}, None]}
    db.run("""INSERT INTO users (id, none) VALUES (2, ROW(NULL, 1, NULL, '"\\u0000"'))""")
    assert db.news()[0][2]["data"]["none"]["note"] == "\0"


class Secrets:
    """Random calls and migrations. Each column holds its own token, which `hidden` has from the first event that lacks it."""

    NAMES = ["note", "iban", "iban_new", "old_iban", "password", "api_token", "city", "a", "b", "tmp"]

    def __init__(self, db, rng):
        self.db, self.rng, self.tokens, self.hidden, self.count, self.refusals = db, rng, {}, set(), 0, 0

    def some(self):
        return self.rng.sample(sorted(self.tokens), self.rng.randint(0, min(2, len(self.tokens))))

    def call(self):
        rule = {key: self.some() or None for key in self.rng.sample(("exclude", "exclude", "include", "columns"), 2)}
        if rule.get("columns"):
            rule["columns"].append("id")
        try:
            self.rng.choice((self.db.track, self.db.alter_rule))("t", rule)
        except REFUSED:
            self.refusals += 1
        else:
            self.hidden -= {self.tokens[name] for name in (rule.get("include") or []) + (rule.get("columns") or []) if name != "id"}

    def migrate(self):
        free = self.rng.choice([name for name in self.NAMES if name not in self.tokens] or [None])
        used = self.rng.choice(sorted(self.tokens) or [None])
        step = self.rng.choice(("ADD", "ADD", "RENAME", "RENAME", "DROP", "RETYPE")) if used else "ADD"
        if step == "ADD" and free:
            self.count += 1
            self.tokens[free] = f"value{self.count}."
            self.db.run(f"ALTER TABLE t ADD {free} text DEFAULT '{self.tokens[free]}'")
        elif step == "RENAME" and free:
            self.tokens[free] = self.tokens.pop(used)
            self.db.run(f"ALTER TABLE t RENAME {used} TO {free}")
        elif step == "DROP":
            del self.tokens[used]
            self.db.run(f"ALTER TABLE t DROP {used}")
        else:
            self.db.run(f"ALTER TABLE t ALTER {used} TYPE {self.rng.choice(('text', 'varchar(99)', 'name'))}")

    def write(self):
        self.db.run("DELETE FROM t; INSERT INTO t (id) VALUES (1)")
        shown = set(re.findall(r"value\d+\.", json.dumps(self.db.news())))
        assert not shown & self.hidden
        self.hidden |= set(self.tokens.values()) - shown


def test_no_value_that_was_hidden_is_published_before_a_call_names_its_column(db, note):
    seed = seeds.chosen()
    model = Secrets(db, random.Random(seed))
    db.run("CREATE TABLE t (id int PRIMARY KEY)")
    db.track("t")
    for _ in range(60):
        for _ in range(model.rng.randint(1, 3)):
            model.rng.choice((model.call, model.migrate, model.migrate))()
        model.write()
    note(f"seed {seed}: {len(model.hidden)} of {model.count} values were hidden, and {model.refusals} calls refused")
    assert model.hidden and model.refusals
