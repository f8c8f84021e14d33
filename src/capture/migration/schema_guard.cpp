#include "capture/migration/schema_guard.hpp"

#include "capture/catalog/ddl_report.hpp"
#include "capture/migration/list_edit.hpp"
#include "capture/catalog/rule_lookup.hpp"
#include "capture/rule/search_path.hpp"

extern "C" {
#include "nodes/parsenodes.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

List *rules_naming_schema(const char *schema)
{
    RuleLookup lookup;
    lookup.add_schema(schema);
    return lookup.rules();
}

void check_schema(const char *verb, const char *schema)
{
    ListCell *cell = nullptr;
    foreach (cell, rules_naming_schema(schema)) {
        const auto &stored = *static_cast<StoredRule *>(lfirst(cell));
        if (stored.rule.has_sql() && names_schema(stored.rule, schema))
            ereport(
                ERROR, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
                errmsg("cannot %s schema \"%s\" because the rule of table \"%s\" depends on it", verb, schema,
                       get_rel_name(stored.rule.table)),
                errdetail("The schema is in the \"search_path\" of the rule of trigger \"%s\".", stored.trigger.tgname),
                errhint("%s", hint_for(stored)));
    }
}

} // namespace

void guard_renamed_schema(Node *command)
{
    if (!IsA(command, RenameStmt) || castNode(RenameStmt, command)->renameType != OBJECT_SCHEMA)
        return;
    const RenameStmt &rename = *castNode(RenameStmt, command);
    check_schema("rename", rename.subname);
    ListCell *cell = nullptr;
    foreach (cell, rules_naming_schema(rename.subname))
        if (auto *stored = static_cast<StoredRule *>(lfirst(cell));
            rename_schema_in_lists(&stored->rule, rename.subname, rename.newname))
            store_rule(*stored);
}

void guard_dropped_schemas()
{
    List *schemas = reported("SELECT objid, object_name FROM pg_catalog.pg_event_trigger_dropped_objects()"
                             " WHERE classid = 'pg_catalog.pg_namespace'::regclass");
    ListCell *cell = nullptr;
    foreach (cell, schemas)
        check_schema("drop", static_cast<Reported *>(lfirst(cell))->name);
}

} // namespace outbox::capture
