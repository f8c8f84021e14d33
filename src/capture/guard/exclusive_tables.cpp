#include "capture/guard/exclusive_tables.hpp"

#include "pg/compat.hpp"
#include "pg/tables/definitions.hpp"
#include "pg/tables/lookup.hpp"

extern "C" {
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

List *add(List *targets, const Target &target)
{
    return target.name != nullptr ? lappend(targets, new (palloc(sizeof(Target))) Target(target)) : targets;
}

// Other subcommands, such as OWNER TO, leave the partitions alone, and so must we.
bool reaches_partitions(const AlterTableCmd &command)
{
    switch (command.subtype) {
    case AT_AddConstraint: // an index is built under a weaker lock
        return castNode(Constraint, command.def)->contype == CONSTR_CHECK ||
               castNode(Constraint, command.def)->contype == CONSTR_NOTNULL;
    case AT_AddColumn:
    case AT_AlterColumnType:
    case AT_ColumnDefault:
    case AT_DropColumn:
    case AT_DropConstraint:
    case AT_DropExpression:
    case AT_DropNotNull:
    case AT_SetNotNull:
    case AT_SetStorage:
        return true;
    default:
        return pg::sets_expression(command);
    }
}

List *altered_by(const AlterTableStmt &alter)
{
    if (AlterTableGetLockLevel(alter.cmds) != AccessExclusiveLock)
        return NIL;
    Target target{.name = alter.relation};
    ListCell *cell = nullptr;
    foreach (cell, alter.cmds) {
        const auto *command = lfirst_node(AlterTableCmd, cell);
        target.with_partitions |= alter.relation->inh && reaches_partitions(*command);
        if (command->subtype == AT_DetachPartition)
            target.detached = castNode(PartitionCmd, command->def)->name;
    }
    return add(NIL, target);
}

List *renamed_by(const RenameStmt &rename)
{
    if (rename.renameType == OBJECT_INDEX || rename.relation == nullptr)
        return NIL;
    const bool is_inherited = rename.renameType == OBJECT_COLUMN || rename.renameType == OBJECT_TABCONSTRAINT ||
                              rename.renameType == OBJECT_TRIGGER;
    return add(NIL, {.name = rename.relation, .with_partitions = is_inherited && rename.relation->inh});
}

List *partitioned_by(const CreateStmt &create)
{
    if (create.partbound == nullptr)
        return NIL;
    return add(NIL, {.name = linitial_node(RangeVar, create.inhRelations), .gets_partition = true});
}

List *dropped_by(const DropStmt &drop)
{
    const bool is_part =
        drop.removeType == OBJECT_TRIGGER || drop.removeType == OBJECT_POLICY || drop.removeType == OBJECT_RULE;
    const bool is_relation = drop.removeType == OBJECT_TABLE || (drop.removeType == OBJECT_INDEX && !drop.concurrent);
    List *targets = NIL;
    ListCell *cell = nullptr;
    foreach (cell, is_part || is_relation ? drop.objects : NIL) {
        List *name = list_copy(lfirst_node(List, cell));
        targets = add(targets, {.name = makeRangeVarFromNameList(is_part ? list_delete_last(name) : name),
                                .with_partitions = is_relation || drop.removeType == OBJECT_TRIGGER,
                                .with_parent = drop.removeType == OBJECT_TABLE});
    }
    return targets;
}

List *truncated_by(const TruncateStmt &truncate)
{
    List *targets = NIL;
    ListCell *cell = nullptr;
    foreach (cell, truncate.relations) {
        const auto *name = lfirst_node(RangeVar, cell);
        targets = add(targets, {.name = name, .with_partitions = name->inh});
    }
    return targets;
}

Oid owned_table(const RangeVar *name)
{
    Oid table = RangeVarGetRelid(name, NoLock, true);
    if (const char kind = get_rel_relkind(table); kind == RELKIND_INDEX || kind == RELKIND_PARTITIONED_INDEX)
        table = IndexGetRelation(table, true);
    return get_rel_relkind(table) != '\0' && get_rel_persistence(table) != RELPERSISTENCE_TEMP &&
                   pg::compat::owns_table(table, GetUserId())
               ? table
               : InvalidOid;
}

// InvalidOid: the table is no partition.
Oid parent_of(Oid table)
{
    const List *ancestors = pg::partition_ancestors(table);
    return ancestors != NIL ? linitial_oid(ancestors) : InvalidOid;
}

List *with_partitions(Oid table)
{
    return get_rel_relkind(table) == RELKIND_PARTITIONED_TABLE ? find_all_inheritors(table, NoLock, nullptr)
                                                               : lappend_oid(NIL, table);
}

// When a partition joins or leaves, the bounds of the default partition change too.
List *with_default_partition(Oid parent)
{
    return list_delete_oid(lappend_oid(lappend_oid(NIL, parent), get_default_partition_oid(parent)), InvalidOid);
}

} // namespace

List *exclusive_targets(Node *statement)
{
    if (RangeVar *table = pg::compat::repacked_table(statement))
        return add(NIL, {.name = table});
    switch (nodeTag(statement)) {
    case T_AlterTableStmt:
        return altered_by(*castNode(AlterTableStmt, statement));
    case T_RenameStmt:
        return renamed_by(*castNode(RenameStmt, statement));
    case T_AlterObjectSchemaStmt:
        return add(NIL, {.name = castNode(AlterObjectSchemaStmt, statement)->relation});
    case T_CreateStmt:
        return partitioned_by(*castNode(CreateStmt, statement));
    case T_CreatePolicyStmt:
        return add(NIL, {.name = castNode(CreatePolicyStmt, statement)->table});
    case T_AlterPolicyStmt:
        return add(NIL, {.name = castNode(AlterPolicyStmt, statement)->table});
    case T_DropStmt:
        return dropped_by(*castNode(DropStmt, statement));
    case T_TruncateStmt:
        return truncated_by(*castNode(TruncateStmt, statement));
    default:
        return NIL;
    }
}

List *exclusive_tables(const Target &target)
{
    const Oid table = owned_table(target.name);
    if (!OidIsValid(table))
        return NIL;
    if (target.gets_partition)
        return with_default_partition(table);
    List *tables = target.with_partitions ? with_partitions(table) : lappend_oid(NIL, table);
    if (const Oid parent = target.with_parent ? parent_of(table) : InvalidOid; OidIsValid(parent))
        tables = list_concat_unique_oid(tables, with_default_partition(parent));
    if (const Oid partition = target.detached != nullptr ? RangeVarGetRelid(target.detached, NoLock, true) : InvalidOid;
        parent_of(partition) == table)
        tables = list_concat_unique_oid(with_default_partition(table), with_partitions(partition));
    return tables;
}

} // namespace outbox::capture
