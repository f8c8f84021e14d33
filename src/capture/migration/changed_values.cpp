#include "capture/migration/changed_values.hpp"

#include "capture/adopt/adopt.hpp"
#include "capture/catalog/ddl_report.hpp"
#include "capture/catalog/rule_dependency.hpp"
#include "capture/guard/safe_defaults.hpp"
#include "capture/guard/unseen_changes.hpp"
#include "capture/migration/list_edit.hpp"
#include "capture/rule/rule_sql.hpp"
#include "pg/array.hpp"

extern "C" {
#include "catalog/pg_inherits.h"
#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// The rules that depend on a column's values are those that depend on its type.
SchemaChange change_of_values(Oid relation, const char *column)
{
    return {.kind = SchemaChange::Kind::column_retyped,
            .object = relation,
            .name = column,
            .schema = get_namespace_name(get_rel_namespace(relation))};
}

// The columns of tables and views that hold values of the type, also inside domains, arrays, ranges and composite
// types.
pg::Vector<SchemaChange> columns_holding(Oid innermost)
{
    pg::Vector<SchemaChange> columns;
    List *types = list_make1_oid(innermost);
    for (int i = 0; i < list_length(types); i++) {
        CHECK_FOR_INTERRUPTS();
        const Oid type = list_nth_oid(types, i);
        types = list_concat_unique_oid(types, dependents_of(TypeRelationId, type, TypeRelationId));
        ListCell *cell = nullptr;
        foreach (cell, dependents_of(TypeRelationId, type, RelationRelationId)) {
            const Oid relation = lfirst_oid(cell);
            const Oid row_type = get_rel_type_id(relation);
            if (!OidIsValid(row_type)) // an index
                continue;
            types = list_append_unique_oid(types, row_type);
            if (get_rel_relkind(relation) == RELKIND_COMPOSITE_TYPE)
                continue;
            for (AttrNumber number = 1; const char *name = get_attname(relation, number, true); number++)
                if (get_atttype(relation, number) == type)
                    columns.push_back(change_of_values(relation, name));
        }
    }
    return columns;
}

bool is_in_payload(const Rule &rule, const char *column)
{
    return rule.data_query.count == 0 && rule.captures(column) &&
           (rule.columns.count > 0 || !pg::is_virtual(rule.table, column));
}

bool affects_events(const Rule &rule, const SchemaChange &column)
{
    if (is_in_lists(rule, column) || sql_dependency(rule, column) != Dependency::none)
        return true;
    const std::array keys{rule.entity_id, rule.ordering_key, rule.workspace_id, rule.project_id, rule.soft_delete};
    return column.object == rule.table &&
           (is_in_payload(rule, column.name) ||
            std::ranges::any_of(keys, [&](const Value &key) { return key.has(column.name); }));
}

// Calls visit(stored) for each rule whose events depend on the column.
template <typename F>
void for_each_affected(SchemaChange column, F &&visit)
{
    ListCell *cell = nullptr;
    foreach (cell, rules_near(lappend(NIL, &column)))
        if (const auto &stored = *static_cast<StoredRule *>(lfirst(cell)); affects_events(stored.rule, column))
            visit(stored);
}

// A constant of the enum's type has refused the command by now. A string, as in state::text = 'paid', may mean
// something else.
void warn_of_named_value(const Rule &rule, const AlterEnumStmt &rename)
{
    bool is_named = false;
    for_each_sql(rule,
                 [&](int, const char *sql) { is_named |= strstr(sql, quote_literal_cstr(rename.oldVal)) != nullptr; });
    if (is_named)
        ereport(
            WARNING,
            errmsg("the rule of table \"%s\" still names the value \"%s\"", get_rel_name(rule.table), rename.oldVal),
            errhint(
                "If it means the enum's value, replace it with \"%s\" by outbox.alter_rule(), before the next write.",
                rename.newVal));
}

void guard_renamed_value(const AlterEnumStmt &rename, Oid type)
{
    List *warned = NIL;
    for (const SchemaChange &column : columns_holding(type)) {
        guard_adoption(column.object);
        for_each_affected(column, [&](const StoredRule &stored) {
            note_changed_values(stored.rule.table, column.object);
            if (list_member_oid(warned, stored.trigger.tgoid))
                return;
            warned = lappend_oid(warned, stored.trigger.tgoid);
            warn_of_named_value(stored.rule, rename);
        });
    }
}

void note_converted_column(Oid table, const char *name)
{
    for_each_affected(change_of_values(table, name),
                      [&](const StoredRule &stored) { note_changed_values(stored.rule.table, table); });
}

void guard_converted_columns(const AlterTableStmt &alter)
{
    ListCell *part = nullptr;
    ListCell *table = nullptr;
    foreach (part, alter.cmds) {
        const AlterTableCmd &command = *lfirst_node(AlterTableCmd, part);
        const bool retypes = command.subtype == AT_AlterColumnType;
        List *named = retypes || pg::sets_expression(command) ? reported_tables() : NIL;
        if (named == NIL || (retypes && keeps_values(linitial_oid(named), command)))
            continue;
        foreach (table, alter.relation->inh ? find_all_inheritors(linitial_oid(named), NoLock, nullptr) : named) {
            note_converted_column(lfirst_oid(table), command.name);
            if (!retypes)
                store_safe_defaults(lfirst_oid(table));
        }
    }
}

} // namespace

void guard_changed_values(Node *command)
{
    if (IsA(command, AlterTableStmt))
        guard_converted_columns(*castNode(AlterTableStmt, command));
    else if (const List *renamed = IsA(command, AlterEnumStmt) ? altered_objects(command) : NIL)
        guard_renamed_value(*castNode(AlterEnumStmt, command), static_cast<SchemaChange *>(linitial(renamed))->object);
}

} // namespace outbox::capture
