"""outbox.track_schema() on the tables of a typical application."""

import json

import psycopg
import pytest

from harness import roles

TABLES = """
    CREATE TABLE sessions (session_key varchar(40) PRIMARY KEY, session_data text);
    CREATE TABLE "Session" (id text PRIMARY KEY, "userId" int);
    CREATE TABLE talk_sessions (session_id int PRIMARY KEY, title text);
    CREATE TABLE api_access (id int PRIMARY KEY, token_identifier text, token_count int, "passwordHash" text);
    CREATE TABLE "Task" (id int PRIMARY KEY, "workspaceId" int, "ProjectID" int, email text);
    CREATE TABLE subscriber (email text PRIMARY KEY);
"""


@pytest.mark.core
def test_tables_are_skipped_or_mapped_and_their_secrets_hidden(with_roles):
    pg, found = with_roles, []
    with pg.connect(user="bob") as session:
        session.execute(TABLES)
        session.add_notice_handler(lambda notice: notice.severity == "WARNING" and found.append(notice.message_primary))
        rule = json.dumps({"mask": {"email": "redact"}, "exclude": "password_hash"})
        skipped = dict(session.execute("SELECT target::text, reason FROM outbox.track_schema('bob', %s) WHERE NOT tracked",
                                       (rule,)))
        session.execute("""INSERT INTO "Task" VALUES (1, 7, 8, 'a'); INSERT INTO api_access VALUES (1, 't', 2, 'hunter2')""")
    assert skipped == {"sessions": 'key "session_key" of table "sessions" looks like a secret, which every event would carry',
                       '"Session"': 'key "id" of table "Session" looks like a secret, which every event would carry',
                       "subscriber": 'column "email" cannot be masked'}
    assert found == []
    assert pg.execute("SELECT workspace_id, project_id FROM outbox.event ORDER BY id") == [("7", "8"), (None, None)]
    assert roles.data(pg)[1] == {"id": 1, "token_count": 2}


def test_a_rule_that_fits_no_table_fails_the_call(with_roles):
    roles.run(with_roles, "bob", TABLES)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="exclud"):
        roles.run(with_roles, "bob", """SELECT outbox.track_schema('bob', '{"exclud": "email"}')""")


def test_track_refuses_a_secret_key_that_the_payload_excludes(with_roles):
    roles.run(with_roles, "bob", TABLES)
    rule = json.dumps({"exclude": "session_key", "mask": {"session_data": "null"}})
    with pytest.raises(psycopg.errors.InvalidParameterValue, match='key "session_key" of table "sessions" looks like a secret'):
        roles.run(with_roles, "bob", f"SELECT outbox.track('sessions', '{rule}')")


# Excerpts from authentication tables. A column is text unless it has a type, and * marks a secret.
AUTHENTICATION = {
    # Redmine, Devise and Rails
    "tokens": "action *value", "settings": "name *value", "custom_values": "value", "sessions": "*data",
    "users": "login *hashed_password *salt *twofa_totp_key twofa_scheme twofa_totp_last_used_at:int must_change_passwd:bool"
             " passwd_changed_on:timestamp *encrypted_password *reset_password_token *otp_backup_codes:text[]",
    # Django, REST framework, django-otp and OAuth Toolkit
    "django_session": "*session_key *session_data", "authtoken_token": "*key", "otp_totp_totpdevice": "name *key",
    "oauth2_provider_grant": "*code scope",
    # Keycloak
    "credential": "type user_label *salt:bytea *secret_data *credential_data", "component_config": "name *value",
    "authenticator_config_entry": "*value", "client_attributes": "*value",
    "realm": "password_policy otp_policy_alg reset_credentials_flow revoke_refresh_token:bool",
    # Mastodon and Chatwoot
    "session_activations": "*session_id user_agent country_code", "invites": "*code comment",
    "web_push_subscriptions": "*key_auth", "installation_configs": "name *serialized_value:jsonb",
    "agents": "*tokens:json input_tokens:int *auth_config:jsonb auth_type", "webauthn_credentials": "public_key",
    # django-allauth, the Rails tutorial and others
    "account_emailconfirmation": "*key", "mfa_authenticator": "type *data:jsonb",
    "members": '*remember_digest *pw_hash *user_pass boarding_pass *api_keys:jsonb *"OTPSeed" *jwt *reset_code zip_code',
    # Supabase
    "refresh_tokens": "*token *parent session_id:uuid", "flow_state": "*auth_code provider_type", "mfa_challenges": "*otp_code",
}


def test_track_hides_the_secrets_in_well_known_tables(with_roles):
    statements, expected = [], {}
    for table, text in AUTHENTICATION.items():
        columns = [column.partition(":") for column in text.split()]
        definitions = ", ".join(f"{name.lstrip('*')} {kind or 'text'}" for name, _, kind in columns)
        statements.append(f"CREATE TABLE {table} (id int PRIMARY KEY, {definitions}); SELECT outbox.track('{table}')")
        expected[table] = [name.strip('*"') for name, *_ in columns if name[0] == "*"]
    assert roles.warnings(with_roles, "bob", ";".join(statements)) == []
    assert dict(with_roles.execute("SELECT relname, hidden FROM outbox.rules JOIN pg_class ON oid = target")) == expected
