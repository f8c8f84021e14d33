#include "capture/catalog/rule_lookup.hpp"

#include "capture/catalog/rule_names.hpp"
#include "pg/nested_settings.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "catalog/pg_authid.h"
#include "catalog/pg_trigger.h"
#include "commands/comment.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// Each lists the changed objects, and the schema and name of one that is gone. A cast stands for its source type.
constexpr const char *one_object = "SELECT $1::oid, $2::oid, NULL::text, NULL::text";
constexpr const char *created_or_altered = R"sql(
    SELECT changed.*, NULL::text, NULL::text FROM pg_event_trigger_ddl_commands(), LATERAL (
               SELECT classid, objid
               UNION ALL SELECT 'pg_type'::regclass, castsource FROM pg_cast WHERE (tableoid, oid) = (classid, objid)) AS changed
     WHERE schema_name IS DISTINCT FROM 'pg_temp')sql";
constexpr const char *dropped_by_command = R"sql(
    SELECT classid, objid, address_names[1], address_names[2] FROM pg_event_trigger_dropped_objects()
     WHERE NOT is_temporary AND (objsubid > 0 OR original AND classid IN ('pg_class'::regclass, 'pg_proc'::regclass))
    UNION ALL
    SELECT 'pg_type'::regclass, to_regtype(address_names[1]), NULL, NULL FROM pg_event_trigger_dropped_objects()
     WHERE object_type = 'cast')sql";

// Returns the table, schema and name of all that is built on the changed objects. OFFSET 0 keeps each step an index
// lookup, although the planner expects a thousand commands.
using DependentsQuery = pg::Query<std::optional<Oid>, pg::Value, pg::Value>;
std::string with_dependents(const char *changed)
{
    return std::string("WITH RECURSIVE reached (catalog, object, old_schema, old_name) AS ((")
        .append(changed)
        .append(R"sql()
        UNION
        SELECT classid, objid, NULL, NULL FROM reached, LATERAL (
                   SELECT classid, objid FROM pg_depend WHERE (refclassid, refobjid) = (catalog, object)
                   UNION ALL -- a composite type does not depend on the relation that has its attributes
                   SELECT 'pg_type'::regclass, reltype FROM pg_class WHERE (tableoid, oid) = (catalog, object) AND relkind = 'c'
                   OFFSET 0) AS d
         WHERE classid IN ('pg_class'::regclass, 'pg_type'::regclass, 'pg_proc'::regclass, 'pg_operator'::regclass))
    SELECT CASE catalog WHEN 'pg_class'::regclass THEN object
                        WHEN 'pg_trigger'::regclass THEN (SELECT tgrelid FROM pg_trigger WHERE oid = object) END,
           coalesce((SELECT nspname::text FROM pg_namespace WHERE oid = schema), old_schema), coalesce(name::text, old_name)
      FROM reached LEFT JOIN LATERAL (
               SELECT relnamespace, relname FROM pg_class WHERE catalog = 'pg_class'::regclass AND oid = object
               UNION ALL SELECT pronamespace, proname FROM pg_proc WHERE catalog = 'pg_proc'::regclass AND oid = object
               UNION ALL SELECT typnamespace, typname FROM pg_type WHERE catalog = 'pg_type'::regclass AND oid = object
               UNION ALL SELECT oprnamespace, oprname FROM pg_operator WHERE catalog = 'pg_operator'::regclass AND oid = object
               OFFSET 0) AS named (schema, name) ON true)sql");
}

// run_query() is in the C++ regime. It runs as a superuser, because an administrator may have revoked access to the
// system catalogs. It reads nothing else, and calls no function of a user.
template <typename F>
void add_dependents(RuleLookup *lookup, F &&run_query)
{
    Oid user = InvalidOid;
    int security = 0;
    GetUserIdAndSecContext(&user, &security);
    SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, security | SECURITY_LOCAL_USERID_CHANGE);
    const int nest_level = NewGUCNestLevel();
    pg::set_nested({{"search_path", "pg_catalog, pg_temp"},
                    {"jit", "off"},
                    {"enable_seqscan", "off"},
                    {"plan_cache_mode", "force_generic_plan"}});
    pg::entry([&] {
        for (const auto &row : run_query())
            pg::call([&] {
                const auto &[table, schema, name] = row;
                if (table)
                    lookup->add_table(*table);
                if (schema && name)
                    lookup->add_name(pstrdup(schema->c_str()), pstrdup(name->c_str()));
            });
    });
    AtEOXact_GUC(false, nest_level);
    SetUserIdAndSecContext(user, security);
}

bool has_comment(Oid trigger)
{
    return GetComment(trigger, TriggerRelationId, 0) != nullptr;
}

} // namespace

void RuleLookup::search(const char *name, const char *scope, List **tables)
{
    const auto append = [](Oid table, void *list) {
        *static_cast<List **>(list) = lappend_oid(*static_cast<List **>(list), table);
        return true;
    };
    lacks_index_ = lacks_index_ || !search_index(name, scope, append, static_cast<void *>(tables));
}

void RuleLookup::add_table(Oid table)
{
    tables_ = lappend_oid(tables_, table);
}

void RuleLookup::add_name(const char *schema, const char *name)
{
    if (name == nullptr) // another session has dropped the object
        return;
    const int known = list_length(candidates_);
    if (schema == nullptr || is_implicit_schema(schema)) {
        search(name, nullptr, &candidates_);
    } else {
        search(name, schema, &candidates_);
        search(name, varying_scope, &candidates_);
    }
    if (lacks_index_ || list_length(candidates_) > known)
        names_.push_back({schema, name});
}

void RuleLookup::add_relation(Oid relation)
{
    add_table(relation);
    add_name(get_namespace_name(get_rel_namespace(relation)), get_rel_name(relation));
}

void RuleLookup::add_schema(const char *schema)
{
    add_name(schema, whole_schema);
}

void RuleLookup::add_note(const char *note)
{
    has_notes_ = true;
    search(pnstrdup(note, strcspn(note, "\n")), note_scope, &tables_);
}

void RuleLookup::add_with_dependents(Oid catalog, Oid object)
{
    add_dependents(this, [&] {
        static DependentsQuery query(with_dependents(one_object));
        return query({catalog, object});
    });
}

void RuleLookup::add_reported(bool drops)
{
    add_dependents(this, [&] {
        static DependentsQuery after_drop(with_dependents(dropped_by_command));
        static DependentsQuery after_other(with_dependents(created_or_altered));
        return (drops ? after_drop : after_other)();
    });
}

bool RuleLookup::is_wanted(const StoredRule &stored) const
{
    return list_member_oid(tables_, stored.rule.table) ||
           (lacks_index_ && has_notes_ && has_comment(stored.trigger.tgoid)) ||
           std::ranges::any_of(names_, [&](const Name &name) { return may_name(stored.rule, name.schema, name.name); });
}

List *RuleLookup::tables_without_index() const
{
    List *tables = NIL;
    for (const RuleText &rule : all_rule_texts())
        if ((has_notes_ && has_comment(rule.trigger)) ||
            std::ranges::any_of(names_, [&](const Name &name) { return rule.may_contain(name.name); }))
            tables = lappend_oid(tables, rule.table);
    return tables;
}

List *RuleLookup::rules() const
{
    List *wanted = NIL;
    ListCell *cell = nullptr;
    foreach (cell, stored_rules(list_concat_copy(tables_, lacks_index_ ? tables_without_index() : candidates_)))
        if (is_wanted(*static_cast<StoredRule *>(lfirst(cell))))
            wanted = lappend(wanted, lfirst(cell));
    return wanted;
}

} // namespace outbox::capture
