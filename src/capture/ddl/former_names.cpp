#include "capture/ddl/former_names.hpp"

#include "capture/ddl/ddl_report.hpp"
#include "capture/ddl/list_edit.hpp"
#include "capture/ddl/list_triggers.hpp"
#include "capture/ddl/rule_dependency.hpp"
#include "capture/ddl/rule_edit.hpp"
#include "pg/before_commit.hpp"
#include "pg/transaction_list.hpp"

extern "C" {
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_description.h"
#include "catalog/pg_trigger.h"
#include "commands/comment.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

using Kind = SchemaChange::Kind;

// Each further line of the comment is a qualified name.
constexpr std::string_view heading = "outbox_relay: former names of what this rule reads\n";

// A relation, or one of its columns.
struct Object {
    Oid relation;
    const char *column; // null: the relation itself
};

struct Use {
    Oid trigger;
    const char *name; // qualified
    Object object;    // that has the name now, or had it
};

pg::TransactionList<Use> left_behind; // by lists
pg::TransactionList<Use> reused;

const char *full_name(const Object &object, const char *relation_name)
{
    const char *schema = get_namespace_name(get_rel_namespace(object.relation));
    const char *name = quote_qualified_identifier(schema, relation_name);
    return MemoryContextStrdup(TopTransactionContext, object.column != nullptr
                                                          ? psprintf("%s.%s", name, quote_identifier(object.column))
                                                          : name);
}

bool has_line(const char *comment, const char *name)
{
    return std::string_view(comment).starts_with(heading) && strstr(comment, psprintf("\n%s\n", name)) != nullptr;
}

bool is_list_table(const Rule &rule, Oid relation)
{
    return !rule.lists.empty() && list_member_oid(tables_reporting_to(rule.table), relation);
}

bool reads(const Rule &rule, const Object &object)
{
    const SchemaChange removal{.kind = object.column != nullptr ? Kind::column_dropped : Kind::object_gone,
                               .object = object.relation,
                               .name = object.column != nullptr ? object.column : get_rel_name(object.relation),
                               .schema = get_namespace_name(get_rel_namespace(object.relation))};
    if (sql_dependency(rule, removal) != Dependency::none)
        return true;
    if (object.column == nullptr)
        return is_list_table(rule, object.relation);
    return (object.relation == rule.table && is_in_keys(rule, object.column)) || is_in_lists(rule, removal);
}

bool still_has_name(const Use &use)
{
    const auto &[relation, column] = use.object;
    return get_rel_name(relation) != nullptr &&
           (column == nullptr || get_attnum(relation, column) != InvalidAttrNumber) &&
           strcmp(full_name(use.object, get_rel_name(relation)), use.name) == 0;
}

bool is_listed(const pg::TransactionList<Use> &uses, const Use &use)
{
    return uses.find([&](const Use &other) {
        return other.trigger == use.trigger && strcmp(other.name, use.name) == 0;
    }) != nullptr;
}

// Within one transaction, the swap of a list's column can still be refused as a whole. Otherwise the old column may
// have been renamed long ago, and the new one may be unrelated.
void report(const StoredRule &stored, const Use &use)
{
    const bool refuses = is_listed(left_behind, use);
    ereport(refuses ? ERROR : WARNING, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
            errmsg("the rule of table \"%s\" does not use the new %s %s", get_rel_name(stored.rule.table),
                   use.object.column != nullptr ? "column" : "table", use.name),
            errdetail("The rule followed the previous holder of that name when it was renamed."),
            refuses ? errhint("Define the list again with outbox.alter_rule() before the commit. If the new column is "
                              "unrelated, give it the name in a later transaction.")
                    : errhint("If the new one replaces it, name it in the rule with outbox.alter_rule()."));
}

void report_unread()
{
    ListCell *cell = nullptr;
    foreach (cell, stored_rules()) {
        const auto &stored = *static_cast<StoredRule *>(lfirst(cell));
        for (int i = 0; i < reused.size(); i++)
            if (const Use &use = reused.at(i);
                use.trigger == stored.trigger.tgoid && still_has_name(use) && !reads(stored.rule, use.object))
                report(stored, use);
    }
}

// Calls visit(trigger, comment). The index skips the thousands of comments on built-in objects.
template <typename F>
void for_each_trigger_comment(F &&visit)
{
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_description_objoid, BTGreaterEqualStrategyNumber, F_OIDGE,
                ObjectIdGetDatum(FirstNormalObjectId));
    Relation catalog = table_open(DescriptionRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(catalog, DescriptionObjIndexId, true, nullptr, 1, &key);
    while (HeapTuple tuple = systable_getnext(scan)) {
        bool is_null = false;
        if (const auto *form = reinterpret_cast<Form_pg_description>(GETSTRUCT(tuple));
            form->classoid == TriggerRelationId)
            visit(form->objoid, TextDatumGetCString(heap_getattr(tuple, Anum_pg_description_description,
                                                                 RelationGetDescr(catalog), &is_null)));
    }
    systable_endscan(scan);
    table_close(catalog, AccessShareLock);
}

void check_at_commit(const Object &object)
{
    const char *name = full_name(object, get_rel_name(object.relation));
    for_each_trigger_comment([&](Oid trigger, const char *comment) {
        if (const Use use{trigger, name, object}; has_line(comment, name) && !is_listed(reused, use)) {
            reused.add(use);
            pg::before_commit(report_unread);
        }
    });
}

bool names_a_table(const Node *command)
{
    return IsA(command, CreateStmt) || IsA(command, CreateTableAsStmt) || IsA(command, RenameStmt) ||
           IsA(command, AlterObjectSchemaStmt);
}

} // namespace

void remember_former_name(const StoredRule &stored, const SchemaChange &change)
{
    const bool of_column = change.kind == Kind::column_renamed && change.new_name != nullptr;
    const bool of_other_table = change.renames_relation() && change.object != stored.rule.table;
    if ((!of_column && !of_other_table) || !reads(stored.rule, {change.object, of_column ? change.new_name : nullptr}))
        return;
    const Object object{change.object, of_column ? change.name : nullptr};
    const char *name = full_name(object, of_column ? get_rel_name(change.object) : change.name);
    if (of_column && is_list_table(stored.rule, change.object))
        left_behind.add({.trigger = stored.trigger.tgoid, .name = name});
    const char *comment = GetComment(stored.trigger.tgoid, TriggerRelationId, 0);
    if (comment == nullptr)
        comment = heading.data();
    if (!std::string_view(comment).starts_with(heading) || has_line(comment, name))
        return;
    CreateComments(stored.trigger.tgoid, TriggerRelationId, 0, psprintf("%s%s\n", comment, name));
    CommandCounterIncrement();
}

void guard_former_names(Node *command, List *changes)
{
    ListCell *cell = nullptr;
    foreach (cell, changes)
        if (const auto &change = *static_cast<SchemaChange *>(lfirst(cell));
            change.kind == Kind::column_added || change.kind == Kind::column_renamed)
            check_at_commit(
                {change.object, MemoryContextStrdup(TopTransactionContext,
                                                    change.new_name != nullptr ? change.new_name : change.name)});
    foreach (cell, names_a_table(command) ? reported_tables() : NIL)
        check_at_commit({.relation = lfirst_oid(cell)});
}

} // namespace outbox::capture
