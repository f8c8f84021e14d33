"""The roles, default privileges and row security of a Supabase project, as github.com/supabase/postgres sets them up.

The role `project` stands for Supabase's `postgres`, which is no superuser. Another role owns auth.users.
"""

from harness.sources import PASSWORD

API_ROLES = ("anon", "authenticated", "service_role")


def install(server):
    api = ", ".join(API_ROLES)
    server.execute(f"""
        CREATE ROLE project LOGIN CREATEDB CREATEROLE REPLICATION BYPASSRLS PASSWORD '{PASSWORD}';
        CREATE ROLE anon NOINHERIT; CREATE ROLE authenticated NOINHERIT; CREATE ROLE service_role NOINHERIT BYPASSRLS;
        CREATE ROLE authenticator LOGIN NOINHERIT IN ROLE {api};
        GRANT USAGE ON SCHEMA public TO {api}; GRANT ALL ON SCHEMA public TO project;

        CREATE ROLE supabase_auth_admin LOGIN NOINHERIT;
        CREATE SCHEMA auth AUTHORIZATION supabase_auth_admin;
        CREATE TABLE auth.users (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), email varchar(255), encrypted_password varchar(255),
                                 raw_user_meta_data jsonb, last_sign_in_at timestamptz, deleted_at timestamptz);
        ALTER TABLE auth.users OWNER TO supabase_auth_admin, ENABLE ROW LEVEL SECURITY;
        GRANT USAGE ON SCHEMA auth TO project; GRANT ALL ON auth.users TO project""")
    for kind in "TABLES", "SEQUENCES", "FUNCTIONS":
        server.execute(f"ALTER DEFAULT PRIVILEGES FOR ROLE project IN SCHEMA public GRANT ALL ON {kind} TO {api}")
    return server
