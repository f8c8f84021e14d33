#include "capture/ddl/contract_guard.hpp"

#include "capture/ddl/rule_dependency.hpp"
#include "capture/ddl/stored_rule.hpp"
#include "capture/schema/contract.hpp"
#include "pg/before_commit.hpp"
#include "pg/nested_settings.hpp"
#include "pg/read_only.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "utils/rls.h"
}

namespace outbox::capture {

namespace {

// Each lists the changed objects, and the name of one that is gone. A cast stands for its source type.
constexpr const char *created_or_altered = R"sql(
    SELECT changed.*, NULL::text FROM pg_event_trigger_ddl_commands(), LATERAL (
               SELECT classid, objid
               UNION ALL SELECT 'pg_type'::regclass, castsource FROM pg_cast WHERE (tableoid, oid) = (classid, objid)) AS changed
     WHERE schema_name IS DISTINCT FROM 'pg_temp')sql";
constexpr const char *dropped = R"sql(
    SELECT changed.* FROM pg_event_trigger_dropped_objects(), LATERAL (
               SELECT classid, objid, address_names[2] WHERE objsubid > 0 OR original AND classid IN ('pg_class'::regclass, 'pg_proc'::regclass)
               UNION ALL SELECT tableoid, oid, NULL FROM pg_type WHERE object_type = 'cast' AND format_type(oid, NULL) = address_names[1]) AS changed
     WHERE NOT is_temporary)sql";

// The tables and names of all that is built on the changed objects: domains, arrays, relations, partitions, functions.
std::string with_dependents(const char *changed)
{
    return std::string("WITH RECURSIVE reached (catalog, object, old_name) AS ((").append(changed).append(R"sql()
        UNION
        SELECT classid, objid, NULL FROM reached, LATERAL (
                   SELECT classid, objid FROM pg_depend WHERE (refclassid, refobjid) = (catalog, object)
                   UNION ALL -- a composite type does not depend on the relation that has its attributes
                   SELECT 'pg_type'::regclass, reltype FROM pg_class WHERE (tableoid, oid) = (catalog, object) AND relkind = 'c') AS d
         WHERE classid IN ('pg_class'::regclass, 'pg_type'::regclass, 'pg_proc'::regclass))
    SELECT DISTINCT CASE catalog WHEN 'pg_class'::regclass THEN object
                                 WHEN 'pg_trigger'::regclass THEN (SELECT tgrelid FROM pg_trigger WHERE oid = object) END,
           CASE catalog WHEN 'pg_class'::regclass THEN coalesce((SELECT relname FROM pg_class WHERE oid = object), old_name)
                        WHEN 'pg_proc'::regclass THEN coalesce((SELECT proname FROM pg_proc WHERE oid = object), old_name)
                        WHEN 'pg_type'::regclass THEN (SELECT typname FROM pg_type WHERE oid = object) END
      FROM reached)sql");
}

struct Reach {
    List *tables; // OIDs
    List *names;  // strings
};

// C++ regime.
Reach reach_of_command(bool drops)
{
    static pg::Query<std::optional<Oid>, pg::Value> after_drop(with_dependents(dropped));
    static pg::Query<std::optional<Oid>, pg::Value> after_other(with_dependents(created_or_altered));
    Reach reach{};
    for (const auto &row : (drops ? after_drop : after_other)())
        pg::call([&] {
            const auto &[table, name] = row;
            if (table)
                reach.tables = lappend_oid(reach.tables, *table);
            if (name)
                reach.names = lappend(reach.names, pstrdup(name->c_str()));
        });
    return reach;
}

bool has_working_contract(const StoredRule &stored)
{
    return stored.rule.contract.count > 0 && try_rule(stored) == nullptr;
}

void refuse_breaches()
{
    ListCell *cell = nullptr;
    foreach (cell, stored_rules(breached_tables(), NIL))
        if (const auto &stored = *static_cast<StoredRule *>(lfirst(cell)); has_working_contract(stored))
            pg::despite_read_only([&] { record_contract(stored.rule); });
}

} // namespace

void guard_contract(const StoredRule &stored)
{
    if (has_working_contract(stored) && !try_record_contract(stored.rule))
        pg::before_commit(refuse_breaches);
}

void guard_contracts(bool drops)
{
    // A restore sets these two. It brings its own history, which a parallel restore may load after the triggers.
    if (!check_function_bodies && !row_security)
        return;
    const int nest_level = NewGUCNestLevel();
    pg::set_nested({{"jit", "off"}, {"enable_seqscan", "off"}}); // the planner expects a thousand commands
    const Reach reach = pg::entry([&] { return reach_of_command(drops); });
    AtEOXact_GUC(false, nest_level);
    ListCell *cell = nullptr;
    foreach (cell, stored_rules(reach.tables, reach.names)) {
        const auto &stored = *static_cast<StoredRule *>(lfirst(cell));
        const bool is_affected =
            list_member_oid(reach.tables, stored.rule.table) || mentions_any(stored.rule, reach.names);
        if (is_affected)
            guard_contract(stored);
    }
}

} // namespace outbox::capture
