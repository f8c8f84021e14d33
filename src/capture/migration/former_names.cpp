#include "capture/migration/former_names.hpp"

#include "capture/catalog/ddl_report.hpp"
#include "capture/catalog/list_triggers.hpp"
#include "capture/catalog/rule_dependency.hpp"
#include "capture/migration/rule_edit.hpp"
#include "capture/catalog/rule_lookup.hpp"
#include "capture/migration/list_edit.hpp"
#include "capture/catalog/rule_notes.hpp"
#include "capture/rule/target.hpp"
#include "capture/watch/trigger_watch.hpp"
#include "capture/watch/vacated_names.hpp"
#include "pg/before_commit.hpp"
#include "pg/transaction_list.hpp"

extern "C" {
#include "catalog/namespace.h"
#include "catalog/pg_namespace.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

using Kind = SchemaChange::Kind;

// A relation, or one of its columns.
struct Object {
    Oid relation;
    const char *column; // null: the relation itself
};

// A former name, and what has it now.
struct Reuse {
    Oid trigger;
    const char *name;
    Object object;
};

pg::TransactionList<Reuse> renamed_in_lists; // these have no object
pg::TransactionList<Reuse> reuses;

const char *kept(const char *text)
{
    return text != nullptr ? MemoryContextStrdup(TopTransactionContext, text) : nullptr;
}

const char *schema_of(Oid relation)
{
    return get_namespace_name(get_rel_namespace(relation));
}

const char *name_of_table(const char *schema, const char *table)
{
    return psprintf("table %s", quote_qualified_identifier(schema, table));
}

// As the comment and the messages have it. A column goes by the part that its table has in the rule, which stays the
// same when that table is renamed.
const char *name_in(const Rule &rule, const Object &object)
{
    const char *table = name_of_table(schema_of(object.relation), get_rel_name(object.relation));
    if (object.column == nullptr)
        return table;
    const char *column = psprintf("column %s", quote_identifier(object.column));
    if (object.relation == rule.table)
        return column;
    const ListRule *list = find_list_of_table(rule, object.relation);
    return psprintf("%s of %s", column, list != nullptr ? psprintf("list %s", quote_identifier(list->name)) : table);
}

// Whether the rule names what the change is about. Hiding a column is no use of it: hidden_columns.hpp sees to that.
bool uses(Rule rule, const SchemaChange &change)
{
    rule.exclude = rule.hidden = rule.include = rule.mask = {};
    if (sql_dependency(rule, change) != Dependency::none)
        return true;
    if (!change.is_of_column())
        return !rule.lists.empty() && list_member_oid(tables_reporting_to(rule.table), change.object);
    return (change.object == rule.table && is_in_keys(rule, change.name)) || is_in_lists(rule, change);
}

SchemaChange removal_of(const Object &object)
{
    return {.kind = object.column != nullptr ? Kind::column_dropped : Kind::object_gone,
            .object = object.relation,
            .name = object.column != nullptr ? object.column : get_rel_name(object.relation),
            .schema = schema_of(object.relation)};
}

bool exists(const Object &object)
{
    return get_rel_name(object.relation) != nullptr &&
           (object.column == nullptr || get_attnum(object.relation, object.column) != InvalidAttrNumber);
}

// Within one transaction, the swap of a list's column can still be refused as a whole. Otherwise the old column may
// have been renamed long ago, and the new one may be unrelated.
void report(const StoredRule &stored, const Reuse &reuse)
{
    const bool refuses = renamed_in_lists.find([&](const Reuse &renamed) {
        return renamed.trigger == reuse.trigger && strcmp(renamed.name, reuse.name) == 0;
    }) != nullptr;
    // The rule may also have hidden the earlier column. A stored rule may have no note of that.
    const bool is_published = reuse.object.relation == stored.rule.table && reuse.object.column != nullptr &&
                              stored.rule.publishes(reuse.object.column) &&
                              !pg::is_virtual(stored.rule.table, reuse.object.column);
    ereport(refuses ? ERROR : WARNING, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
            errmsg("the rule of table \"%s\" does not use the new %s%s", get_rel_name(stored.rule.table), reuse.name,
                   is_published ? ", which will be published" : ""),
            errdetail("The rule used an earlier one of that name, which was renamed or dropped."),
            refuses
                ? errhint("Run the migration again, and define the list with outbox.alter_rule() at its end. If the "
                          "new column is unrelated, give it the name in a later transaction.")
                : errhint("If the new one replaces it, name it in the rule with outbox.alter_rule()."));
}

void report_unused()
{
    List *tables = NIL;
    for (int i = 0; i < reuses.size(); i++)
        if (const FormData_pg_trigger *trigger = trigger_row(reuses.at(i).trigger))
            tables = lappend_oid(tables, trigger->tgrelid);
    ListCell *cell = nullptr;
    foreach (cell, stored_rules(tables)) {
        const auto &stored = *static_cast<StoredRule *>(lfirst(cell));
        for (int i = 0; i < reuses.size(); i++)
            if (const Reuse &reuse = reuses.at(i); reuse.trigger == stored.trigger.tgoid && exists(reuse.object) &&
                                                   strcmp(name_in(stored.rule, reuse.object), reuse.name) == 0 &&
                                                   !uses(stored.rule, removal_of(reuse.object)))
                report(stored, reuse);
    }
}

void check_at_commit(const Object &object)
{
    if (get_rel_persistence(object.relation) == RELPERSISTENCE_TEMP)
        return;
    RuleLookup lookup;
    lookup.add_relation(object.relation);
    lookup.add_note(name_in(Rule{}, object)); // for the rules that no longer read the relation
    ListCell *cell = nullptr;
    foreach (cell, lookup.rules()) {
        const auto &stored = *static_cast<StoredRule *>(lfirst(cell));
        if (const char *name = name_in(stored.rule, object); has_note(stored, name)) {
            const Reuse reuse{stored.trigger.tgoid, kept(name), {object.relation, kept(object.column)}};
            const auto is_same = [&](const Reuse &other) {
                return other.trigger == reuse.trigger && other.object.relation == object.relation &&
                       strcmp(other.name, name) == 0;
            };
            if (reuses.find(is_same) == nullptr)
                reuses.add(reuse);
            pg::before_commit(report_unused);
        }
    }
}

void vacate(Oid table, const char *schema, const char *name)
{
    ListCell *cell = nullptr;
    foreach (cell, dependents_of(RelationRelationId, table, TriggerRelationId))
        report_former_name(table, lfirst_oid(cell), schema, name);
    record_name_if_trigger_is_lost(table, schema, name);
}

void follow_renamed_schema(const RenameStmt &rename)
{
    ListCell *cell = nullptr;
    foreach (cell, dependents_of(NamespaceRelationId, get_namespace_oid(rename.newname, true), RelationRelationId))
        if (const char *name = get_rel_name(lfirst_oid(cell))) {
            vacate(lfirst_oid(cell), rename.subname, name);
            check_successor(lfirst_oid(cell));
        }
}

void remember_column(const StoredRule &stored, const SchemaChange &change)
{
    if (!uses(stored.rule, removal_of({change.object, change.name})))
        return;
    const char *name = name_in(stored.rule, {change.object, change.name});
    add_note(stored, name);
    if (change.kind == Kind::column_renamed && find_list_of_table(stored.rule, change.object) != nullptr)
        renamed_in_lists.add({.trigger = stored.trigger.tgoid, .name = kept(name)});
}

void remember_table(const StoredRule &stored, const SchemaChange &change)
{
    if (change.object != stored.rule.table && change.schema != nullptr && uses(stored.rule, change))
        add_note(stored, name_of_table(change.schema, change.name));
}

bool names_a_table(const Node *command)
{
    return IsA(command, CreateStmt) || IsA(command, CreateTableAsStmt) || IsA(command, RenameStmt) ||
           IsA(command, AlterObjectSchemaStmt);
}

} // namespace

void remember_former_name(const StoredRule &stored, const SchemaChange &change)
{
    if (get_rel_name(change.object) == nullptr)
        return;
    if (change.kind == Kind::column_renamed || change.kind == Kind::column_dropped)
        remember_column(stored, change);
    else if (change.kind == Kind::object_gone)
        remember_table(stored, change);
}

void guard_former_names(Node *command, List *changes)
{
    ListCell *cell = nullptr;
    foreach (cell, changes)
        if (const auto &change = *static_cast<SchemaChange *>(lfirst(cell));
            change.kind == Kind::column_added || change.kind == Kind::column_renamed)
            check_at_commit({change.object, change.new_name != nullptr ? change.new_name : change.name});
    // The first change is that of the named table. Its descendants keep their names.
    if (const auto *first = changes != NIL ? static_cast<SchemaChange *>(linitial(changes)) : nullptr;
        first != nullptr && first->kind == Kind::object_gone && first->schema != nullptr)
        vacate(first->object, first->schema, first->name);
    if (IsA(command, RenameStmt) && castNode(RenameStmt, command)->renameType == OBJECT_SCHEMA)
        follow_renamed_schema(*castNode(RenameStmt, command));
    foreach (cell, names_a_table(command) ? reported_tables() : NIL) {
        check_at_commit({.relation = lfirst_oid(cell)});
        check_successor(lfirst_oid(cell));
    }
    if (names_a_table(command) || IsA(command, ViewStmt))
        foreach (cell, reported("SELECT objid, NULL::text FROM pg_catalog.pg_event_trigger_ddl_commands()"
                                " WHERE object_type IN ('view', 'materialized view')"))
            check_successor(static_cast<Reported *>(lfirst(cell))->object);
}

} // namespace outbox::capture
