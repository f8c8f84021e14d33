#include "capture/advice/rule_advice.hpp"

#include "base/option_grammar.hpp"
#include "capture/catalog/ddl_report.hpp"
#include "capture/catalog/stored_rule.hpp"
#include "capture/lists/entity_plan.hpp"
#include "capture/rule/column_names.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/secret_columns.hpp"

extern "C" {
#include "access/relation.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// Only where a stored column would be in the payload.
void note_omitted_virtual(const Rule &rule, const char *column)
{
    if (pg::is_virtual(rule.table, column) && rule.columns.count == 0 && rule.data_query.count == 0 &&
        !rule.exclude.has(column) && !rule.enrich.has_name(column))
        ereport(NOTICE,
                errmsg("events of table \"%s\" will omit the virtual column \"%s\"", get_rel_name(rule.table), column),
                errhint("To publish it, name it in the rule's \"columns\", with every other column to publish, or add "
                        "(coalesce($1, $2)).%s to \"enrich\".",
                        quote_identifier(column)));
}

void warn_of_shared_entity(const Rule &rule)
{
    ListCell *cell = nullptr;
    foreach (cell, rules_with_entity(rule.entity.text()))
        if (const Rule &other = static_cast<StoredRule *>(lfirst(cell))->rule;
            other.table != rule.table && other.entity.is(rule.entity.text()) &&
            get_rel_namespace(other.table) != get_rel_namespace(rule.table)) {
            ereport(WARNING,
                    errmsg("a table in schema \"%s\" also has the entity \"%s\"",
                           get_namespace_name(get_rel_namespace(other.table)), rule.entity.text()),
                    errdetail("Consumers cannot tell their events apart."),
                    errhint("Track this table with \"entity\": \"%s.%s\".",
                            get_namespace_name(get_rel_namespace(rule.table)), rule.entity.text()));
            return;
        }
}

void warn_of_deferrable_key(const Rule &rule)
{
    Relation table = relation_open(rule.table, AccessShareLock);
    if (!rule.coalesces() && !rule.coalesce.is("false") && has_deferrable_key(table, rule))
        ereport(
            WARNING, errmsg("the key of table \"%s\" is deferrable", RelationGetRelationName(table)),
            errdetail(
                "While two rows have the same key, the delete event of one makes a consumer's copy lose the other."),
            errhint("Set \"coalesce\": true with outbox.alter_rule(), and remove \"serialize\" if the rule has it."));
    relation_close(table, AccessShareLock);
}

void warn_of_wider_key(const Rule &rule)
{
    Relation table = relation_open(rule.table, AccessShareLock);
    const Value key = key_columns(table);
    if (rule.entity_id.given && rule.data_query.count == 0 &&
        !std::all_of(key.items, key.items + key.count, [&](const char *name) { return rule.entity_id.has(name); }))
        ereport(WARNING,
                errmsg("events of table \"%s\" do not use its new primary key", RelationGetRelationName(table)),
                errdetail("Different rows may get the same entity_id."),
                errhint("Set \"entity_id\": %s with outbox.alter_rule(). Every event then carries those values, even "
                        "if they are hidden.",
                        json_array_of(key)));
    relation_close(table, AccessShareLock);
}

void advise_on_command(const Rule &rule, const AlterTableCmd &command)
{
    if (command.subtype == AT_AddConstraint && castNode(Constraint, command.def)->contype == CONSTR_PRIMARY)
        warn_of_wider_key(rule);
    if (command.subtype == AT_AddConstraint && castNode(Constraint, command.def)->deferrable &&
        castNode(Constraint, command.def)->contype != CONSTR_FOREIGN)
        warn_of_deferrable_key(rule);
    if (command.subtype != AT_AddColumn)
        return;
    const char *column = castNode(ColumnDef, command.def)->colname;
    note_omitted_virtual(rule, column);
    for (const auto &[key, name] : column_defaults)
        if (strcmp(column, name) == 0 && (rule.*key).given && (rule.*key).count == 0)
            ereport(
                NOTICE,
                errmsg("rule of table \"%s\" treats \"%s\" as an ordinary column", get_rel_name(rule.table), column),
                errhint("To use it, set \"%s\": \"%s\" with outbox.alter_rule().",
                        key == &Rule::soft_delete ? "soft_delete" : column, column));
}

// Names the first partition without one.
template <typename Partition>
void warn_of_missing_index(const pg::Vector<Partition> &partitions, const Value &key, const char *list)
{
    const Partition *found =
        std::ranges::find_if(partitions, [](const Partition &partition) { return !partition.rows.has_index(); });
    if (found != partitions.end())
        ereport(WARNING, errmsg("table \"%s\" has no index for list \"%s\"", get_rel_name(found->rows.oid()), list),
                errdetail("Each event reads the whole table."),
                errhint("Create a B-tree index that starts with column \"%s\".", key.text()));
}

bool adds_parent(Node *command)
{
    if (IsA(command, CreateStmt) || IsA(command, CreateForeignTableStmt)) {
        const auto *create = reinterpret_cast<const CreateStmt *>(command); // the second begins with the first
        return create->inhRelations != NIL && create->partbound == nullptr;
    }
    return has_subcommand(command, AT_AddInherit);
}

} // namespace

void advise_on_rule(Relation table, const Rule &given, const Rule &rule)
{
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++) {
        const char *column = pstrdup(NameStr(TupleDescAttr(RelationGetDescr(table), i)->attname));
        note_omitted_virtual(rule, column);
        for (const auto &[key, name] : column_defaults)
            if (key != &Rule::soft_delete && !(given.*key).given && (rule.*key).count == 0 &&
                letters_of(column) == letters_of(name))
                ereport(
                    NOTICE, errmsg("events of table \"%s\" will have no %s", RelationGetRelationName(table), name),
                    errhint("To take it from column \"%s\", add \"%s\": \"%s\" to the rule.", column, name, column));
        if (!given.soft_delete.given && rule.soft_delete.count == 0 &&
            relay::is_one_of(letters_of(column),
                             {"deletedat", "deletedon", "deleted", "isdeleted", "isremoved", "discardedat"}))
            ereport(NOTICE,
                    errmsg("setting column \"%s\" of table \"%s\" will count as an update, not a delete", column,
                           RelationGetRelationName(table)),
                    errhint("If it marks deleted rows, add \"soft_delete\": \"%s\" to the rule.", column));
    }
    warn_of_deferrable_key(rule);
    if (!given.entity.given)
        warn_of_shared_entity(rule);
}

void advise_on_lists(const Rule &rule, const CapturePlan &plan)
{
    for (std::size_t i = 0; i < rule.lists.size(); i++) {
        const ListRule &list = rule.lists[i];
        warn_of_missing_index(plan.entity->lists[i].partitions, list.key, list.name);
    }
    warn_of_incomplete_lists(plan.entity);
    if (plan.has_lists)
        warn_of_missing_index(plan.entity->partitions, rule.entity_id, rule.lists.front().name);
}

void advise_on_alter(const AlterTableStmt &alter)
{
    ListCell *stored = nullptr;
    ListCell *command = nullptr;
    foreach (stored, stored_rules(list_truncate(reported_tables(), 1)))
        foreach (command, alter.cmds)
            advise_on_command(static_cast<StoredRule *>(lfirst(stored))->rule, *lfirst_node(AlterTableCmd, command));
}

void advise_on_inheritance(Node *command)
{
    if (!adds_parent(command))
        return;
    ListCell *table = nullptr;
    ListCell *parent = nullptr;
    foreach (table, reported_tables()) {
        const Oid child = lfirst_oid(table);
        foreach (parent, parents_of(child))
            warn_if_silent_child(child, lfirst_oid(parent));
    }
}

} // namespace outbox::capture
