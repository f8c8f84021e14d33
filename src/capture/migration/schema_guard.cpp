#include "capture/migration/schema_guard.hpp"

#include "capture/catalog/ddl_report.hpp"
#include "capture/migration/list_edit.hpp"
#include "capture/catalog/rule_lookup.hpp"
#include "capture/catalog/rule_names.hpp"
#include "capture/catalog/schema_change.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/search_path.hpp"
#include "pg/pending_update.hpp"

extern "C" {
#include "catalog/namespace.h"
#include "nodes/parsenodes.h"
#include "storage/lmgr.h"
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

void refuse_schema_change(const char *verb, const char *schema, const StoredRule &stored, const char *detail)
{
    ereport(ERROR, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
            errmsg("cannot %s schema \"%s\" because the rule of table \"%s\" depends on it", verb, schema,
                   get_rel_name(stored.rule.table)),
            errdetail("%s", detail), errhint("%s", hint_for(stored)));
}

void check_schema(const char *verb, const char *schema)
{
    ListCell *cell = nullptr;
    foreach (cell, rules_naming_schema(schema)) {
        const auto &stored = *static_cast<StoredRule *>(lfirst(cell));
        if (stored.rule.has_sql() && names_schema(stored.rule, schema))
            refuse_schema_change(
                verb, schema, stored,
                psprintf(R"(The schema is in the "search_path" of the rule of trigger "%s".)", stored.trigger.tgname));
    }
}

// The application writes to these tables in any order, so this never waits for one while it holds another.
void lock_all(List *tables)
{
    for (Oid busy = InvalidOid;;) {
        int locked = 0;
        while (locked < list_length(tables) &&
               ConditionalLockRelationOid(list_nth_oid(tables, locked), AccessExclusiveLock))
            ++locked;
        if (OidIsValid(busy))
            UnlockRelationOid(busy, AccessExclusiveLock);
        if (locked == list_length(tables))
            return;
        busy = list_nth_oid(tables, locked);
        while (locked > 0)
            UnlockRelationOid(list_nth_oid(tables, --locked), AccessExclusiveLock);
        LockRelationOid(busy, AccessExclusiveLock);
    }
}

// The rules of the schema's own tables follow it, unless their SQL has its name. The lock waits for the transactions
// whose pending events would still look for the old name.
void follow_own_schema(const RenameStmt &rename)
{
    const Oid schema = get_namespace_oid(rename.newname, false);
    List *tables = NIL;
    for (const RuleText &rule : all_rule_texts())
        if (get_rel_namespace(rule.table) == schema)
            tables = lappend_oid(tables, rule.table);
    List *rules = NIL;
    List *with_sql = NIL;
    ListCell *cell = nullptr;
    foreach (cell, stored_rules(tables))
        if (auto *stored = static_cast<StoredRule *>(lfirst(cell)); stored->rule.has_sql()) {
            rules = lappend(rules, stored);
            with_sql = lappend_oid(with_sql, stored->rule.table);
        }
    lock_all(with_sql);
    foreach (cell, rules) {
        const auto &stored = *static_cast<StoredRule *>(lfirst(cell));
        if (const ErrorData *error = try_rule(stored))
            refuse_schema_change("rename", rename.subname, stored,
                                 psprintf(R"(Trigger "%s" would raise: %s.)", stored.trigger.tgname, error->message));
        index_rules_of(stored.rule.table, OtherKeys::remove);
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
    follow_own_schema(rename);
}

void keep_path_of_moved_table(Node *command, List *changes)
{
    if (!IsA(command, AlterObjectSchemaStmt) || changes == NIL || pg::is_update_pending())
        return;
    const auto &move = *static_cast<SchemaChange *>(linitial(changes));
    ListCell *cell = nullptr;
    foreach (cell, move.schema != nullptr ? rules_of(move.object) : NIL)
        if (auto *stored = static_cast<StoredRule *>(lfirst(cell)); stored->rule.has_sql()) {
            stored->rule.search_path = single_value(absolute_path(parse_trigger_rule(stored->trigger), move.schema));
            store_rule(*stored);
        }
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
