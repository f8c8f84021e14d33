"""The tables of the soak test: how the application changes them, and what their events must show.

Keys come from a fixed range, so the tables do not grow. In the SQL fragments, %(n)s is the number of a row, %(slot)s that of
a child row within its parent, and %(v)s a random number.
"""

import json
from dataclasses import dataclass

from harness import roles, sources, sql_edition, tracker

ROWS = 60
WRITERS = ("shop", "ann", "bob")
ROLES = (*WRITERS, "auditor", "clerk", "cat")

# Each role may see only its own row of `secret`, except that the rules of the owner see all rows. PL/pgSQL evaluates the body of
# seen() as a simple expression, whose state includes the plan of visible() and lasts for a transaction.
FUNCTIONS = [
    """CREATE OR REPLACE FUNCTION public.visible() RETURNS text STABLE LANGUAGE sql
           AS $$ SELECT string_agg(reader, ',' ORDER BY reader) FROM public.secret $$""",
    "CREATE OR REPLACE FUNCTION public.seen() RETURNS text STABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.visible(); END'",
    "CREATE OR REPLACE FUNCTION public.is_listed(int) RETURNS boolean IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 % 5 > 0; END'",
    """CREATE OR REPLACE FUNCTION public.change_again(target regclass, key int, deletes boolean) RETURNS int LANGUAGE plpgsql AS $$
       DECLARE
           changed int;
       BEGIN
           EXECUTE format(CASE WHEN deletes THEN 'DELETE FROM %s' ELSE 'UPDATE %s SET amount = amount + 1' END, target)
                   || ' WHERE id = $1' USING key;
           GET DIAGNOSTICS changed = ROW_COUNT;
           RETURN changed;
       END $$""",
    """CREATE OR REPLACE FUNCTION public.change_partner() RETURNS trigger LANGUAGE plpgsql
           AS 'BEGIN PERFORM change_again(TG_ARGV[0], NEW.id # 1, false); RETURN NULL; END'""",
]
# One policy per role makes their plans differ. A single policy with current_user would hide a plan that crosses between roles.
SECRET = f"""
    CREATE TABLE secret AS SELECT unnest(ARRAY{list(ROLES)}) AS reader;
    ALTER TABLE secret ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    GRANT SELECT ON secret TO users;
""" + ";".join(f"CREATE POLICY {role} ON secret TO {role} USING (reader = '{role}')" for role in ROLES)


def seen_by_rule(owner):
    return ",".join(sorted(ROLES)) if owner == "shop" else owner


@dataclass
class Table:
    name: str
    entity: str             # None: its rows appear only in a list
    values: dict            # the SQL for each column of a new row
    change: str = "name = %(v)s::text"
    key: str = "md5(%(n)s::text)::uuid"
    parent: str = None      # the column that refers to the parent, in a child table
    children: tuple = ()
    data: str = "to_jsonb(t)"
    condition: str = "true"
    owner: str = tracker.OWNER
    is_mixed: bool = False  # it has the columns and the trigger of MIXED

    def expected(self, pg):
        """The data of the rows that a consumer must have, by entity type and ID."""
        rows = pg.execute(f"SELECT id::text, {self.data} FROM {self.name} AS t WHERE deleted_at IS NULL AND {self.condition}")
        return {(self.entity, key): data for key, data in rows}


def with_list(field, table, key, value):
    return (f" || jsonb_build_object('{field}', ARRAY(SELECT {value} FROM {table}"
            f" WHERE {key} = t.id AND deleted_at IS NULL ORDER BY 1))")


def without(*columns):
    return f"(to_jsonb(t) - ARRAY{list(columns)})"


def plane_tables():
    named, new_uuid = {"name": "'new'"}, "gen_random_uuid()"
    label = "md5('label' || %(slot)s)::uuid"
    touch = "updated_at = clock_timestamp()"

    def of_issue(name, entity, values, change, **more):
        return Table(name, entity, values, change, parent="issue_id", **more)

    of_issues = (
        of_issue("issue_assignees", None, {"assignee_id": new_uuid}, f"assignee_id = {new_uuid}"),
        of_issue("issue_labels", None, {"label_id": label}, touch),
        of_issue("issue_comments", "workitem.comment", {}, "comment_html = repeat(md5(%(v)s::text), 100)"),
        of_issue("issue_links", "workitem.link", {"url": "'new'"}, "url = %(v)s::text"),
        of_issue("issue_relations", "workitem.relation", {"related_issue_id": Table.key, "relation_type": "'duplicate'"}, touch),
        of_issue("file_assets", "workitem.attachment", {"entity_type": "'ISSUE_ATTACHMENT'"}, "is_uploaded = NOT is_uploaded",
                 condition="is_uploaded"),
        of_issue("cycle_issues", "workitem.cycle", {"cycle_id": new_uuid}, f"cycle_id = {new_uuid}"),
        of_issue("module_issues", "workitem.module", {"module_id": new_uuid}, f"module_id = {new_uuid}"))
    members = Table("module_members", None, {"member_id": new_uuid}, f"member_id = {new_uuid}", parent="module_id")
    return [
        Table("issues", "workitem", named, "name = %(v)s::text, type_id = md5('type' || mod(%(v)s, 2))::uuid", children=of_issues,
              data=without("description_json", "description_html", "description_stripped", "description_binary")
              + with_list("assignee_ids", "issue_assignees", "issue_id", "assignee_id")
              + with_list("label_ids", "issue_labels", "issue_id", "label_id")),
        Table("modules", "module", named, children=(members,),
              data=without("description_text", "description_html", "view_props")
              + with_list("member_ids", "module_members", "module_id", "member_id")),
        Table("projects", "project", named, data=without("description_text", "description_html")),
        Table("cycles", "cycle", named, data=without("view_props", "progress_snapshot")),
        Table("labels", "label", named),
        Table("states", "state", named)]


# The application never changes these rows, so referring to them takes no lock that could deadlock.
PLANE_CONSTANTS = """
    INSERT INTO issue_types (id, name, is_epic) SELECT md5('type' || i)::uuid, i, i = 1 FROM generate_series(0, 1) AS i;
    INSERT INTO labels (id, name) SELECT md5('label' || i)::uuid, i FROM generate_series(0, 19) AS i"""

# Long notes are stored out of line. Only the statement that wants the trigger names workspace_id.
MIXED = """
    CREATE TABLE {name} (id int PRIMARY KEY, workspace_id text, amount int, note text, updated_at timestamptz,
                         deleted_at timestamptz) {partitioning};
    CREATE TABLE {name}_tag (id uuid PRIMARY KEY, item int REFERENCES {name} ON DELETE CASCADE, tag int, updated_at timestamptz,
                             deleted_at timestamptz);
    CREATE INDEX ON {name}_tag (item);
    ALTER TABLE {name} ALTER note SET STORAGE EXTERNAL;
    CREATE TRIGGER partner AFTER UPDATE OF workspace_id ON {name} FOR EACH ROW EXECUTE FUNCTION change_partner('{name}');
    ALTER TABLE {name} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE POLICY tenant ON {name} USING (workspace_id IN ('shared', current_user)) WITH CHECK (true)"""
PARTITIONS = """ PARTITION BY HASH (id);
    CREATE TABLE {name}_0 PARTITION OF {name} FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE {name}_1 PARTITION OF {name} FOR VALUES WITH (MODULUS 2, REMAINDER 1)"""
FEATURES = ("coalesce", "lists", "enrich", "condition", "serialize", "on_failure", "variant", "mask", "ignore", "partitions")
# Whatever the seed, SQL runs at commit and in mid-transaction, and for both owners.
FIXED_MIXES = [("shop", {"coalesce", "enrich", "exclude", "watch", "excluded_changes"}), ("shop", {"enrich"}), ("bob", {"enrich"})]
RANDOM_MIXES = 4
# The tables that IMPORTER truncates. Their events are written immediately, at commit, or merged with those of a list.
RELOADED = {"reloaded0": set(), "reloaded1": {"serialize", "enrich", "partitions"}, "reloaded2": {"lists", "enrich"}}
IMPORTER = "shop"


def create_mixed(pg, name, owner, features):
    keys = {"coalesce": True, "enrich": {"seen": "seen()"}, "condition": "is_listed(amount)", "serialize": "commit",
            "lists": {"tags": {"table": f"{name}_tag", "key": "item", "value": "tag", "condition": "deleted_at IS NULL"}},
            "on_failure": "record", "variant": "CASE WHEN is_listed((coalesce($1, $2)).id) THEN 'listed' END",
            "mask": {"note": "redact"}, "ignore": ["updated_at"], "exclude": ["note"], "excluded_changes": True,
            "watch": ["id", "workspace_id", "amount", "note", "updated_at", "deleted_at"]}
    roles.run(pg, owner, MIXED.format(name=name, partitioning=PARTITIONS.format(name=name) * ("partitions" in features)))
    if "enrich" in features and pg.version_number() >= 180000:
        roles.run(pg, owner, f"ALTER TABLE {name} ADD computed text GENERATED ALWAYS AS (upper(workspace_id)) VIRTUAL")
        keys["enrich"]["computed"] = "(coalesce($1, $2)).computed"
    roles.track(pg, owner, name, **{key: value for key, value in keys.items() if key in features})
    additions = {"exclude": " - 'note'",
                 "lists": with_list("tags", f"{name}_tag", "item", "tag"), "mask": """ || '{"note": "[redacted]"}'""",
                 "enrich": f" || '{json.dumps({'seen': seen_by_rule(owner)})}'"}
    tags = Table(f"{name}_tag", None, {"tag": "%(v)s"}, "tag = %(v)s", parent="item", owner=owner)
    return Table(name, name, {"workspace_id": "(ARRAY['shared', 'shared', 'ann', 'bob'])[1 + mod(%(n)s, 4)]", "amount": "%(v)s",
                              "note": "'new'"},
                 "amount = %(v)s, note = repeat('note', mod(%(v)s, 700))", key="%(n)s", children=(tags,) * ("lists" in features),
                 data="to_jsonb(t)" + "".join(sql for feature, sql in additions.items() if feature in features),
                 condition="is_listed(amount)" if "condition" in features else "true", owner=owner, is_mixed=True)


def choose_mixes(chance):
    """The owner and the features of each mixed table."""
    # Each feature goes to half of the random mixes, so that no seed leaves one out.
    chosen = {feature: chance.sample(range(RANDOM_MIXES), RANDOM_MIXES // 2) for feature in FEATURES}
    mixes = FIXED_MIXES + [(chance.choice(("shop", "bob")), {feature for feature in FEATURES if number in chosen[feature]})
                           for number in range(RANDOM_MIXES)]
    for number, (owner, features) in enumerate(mixes):
        print(f"mixed{number} of {owner}: {' '.join(sorted(features))}")
    return mixes


def create(pg, mixes):
    """Installs the extension, the roles and the tracked tables. Returns the shared and the reloaded tables, without children."""
    tracker.install(pg)
    pg.execute("CREATE ROLE users; GRANT CREATE ON SCHEMA public TO users; GRANT USAGE ON SCHEMA outbox TO users;"
               " GRANT EXECUTE ON FUNCTION outbox.track TO users;"
               + "".join(f"CREATE ROLE {role} LOGIN IN ROLE users;" for role in ROLES))
    roles.run(pg, "shop", ";".join([SECRET, *FUNCTIONS]))
    mixed = [create_mixed(pg, f"mixed{number}", *mix) for number, mix in enumerate(mixes)]
    reloaded = [create_mixed(pg, name, IMPORTER, features) for name, features in RELOADED.items()]
    pg.execute("GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO users")
    return plane_tables() + mixed, reloaded


# An application's own outbox. Its events have the format of a rule's, so that the same checks apply to them.
OWN_OUTBOX = """
    CREATE TABLE outbox_events (
        id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, event_id uuid NOT NULL DEFAULT gen_random_uuid(),
        event_type text NOT NULL, entity_type text NOT NULL, entity_id text, payload json NOT NULL,
        created_at timestamptz NOT NULL DEFAULT clock_timestamp());
    CREATE FUNCTION write_event() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET TimeZone = 'UTC' AS $$
    DECLARE
        was_live CONSTANT boolean := TG_OP <> 'INSERT' AND OLD.deleted_at IS NULL;
        is_live CONSTANT boolean := TG_OP <> 'DELETE' AND NEW.deleted_at IS NULL;
        verb CONSTANT text := CASE WHEN NOT was_live THEN 'created' WHEN is_live THEN 'updated' ELSE 'deleted' END;
        previous CONSTANT jsonb := (SELECT coalesce(jsonb_object_agg(key, value), '{}') FROM jsonb_each(to_jsonb(OLD))
                                     WHERE was_live AND (NOT is_live OR value <> to_jsonb(NEW) -> key));
    BEGIN
        IF was_live <> is_live OR previous <> '{}' THEN
            INSERT INTO public.outbox_events (event_type, entity_type, entity_id, payload)
            VALUES (TG_TABLE_NAME || '.' || verb, TG_TABLE_NAME, coalesce(NEW.id, OLD.id),
                    json_build_object('data', CASE WHEN is_live THEN to_json(NEW) ELSE '{}' END, 'previous_attributes', previous));
        END IF;
        RETURN NULL;
    END $$"""


def _create_source_table(server, name, capture):
    sources.as_owner(server, f"""
        CREATE TABLE {name} (id uuid PRIMARY KEY, name text, updated_at timestamptz, deleted_at timestamptz); {capture}""")
    return Table(name, name, {"name": "'new'"})


def create_with_outbox(server, name):
    """A table whose own trigger writes its events to outbox_events."""
    sources.as_owner(server, OWN_OUTBOX)
    return _create_source_table(server, name, f"""
        CREATE TRIGGER "!outbox" AFTER INSERT OR UPDATE OR DELETE ON {name} FOR EACH ROW EXECUTE FUNCTION write_event()""")


def create_with_sql_edition(server, name):
    server.execute("GRANT CREATE ON DATABASE postgres TO plane")
    sources.as_owner(server, sql_edition.SCRIPT)
    rule = {"condition": "id IS NOT NULL", "variant": f"SELECT '{name}' FROM {name} WHERE id = $1.id"}
    return _create_source_table(server, name, sql_edition.call("track", name, rule))


def with_entities(tables):
    """The tables and their children, if they have events of their own."""
    return [member for table in tables for member in (table, *table.children) if member.entity]
