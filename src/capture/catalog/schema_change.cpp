#include "capture/catalog/schema_change.hpp"

#include "capture/catalog/ddl_report.hpp"
#include "pg/compat.hpp"
#include "pg/transaction_list.hpp"

extern "C" {
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_type.h"
#include "nodes/parsenodes.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
}

namespace outbox::capture {

namespace {

using Kind = SchemaChange::Kind;

// After SET SCHEMA, neither the command nor the catalog says where a relation was.
struct Move {
    Oid relation;
    Oid from;
};
pg::TransactionList<Move> moves;

// Null: unknown.
const char *schema_before_move(Oid relation)
{
    for (int i = moves.size() - 1; i >= 0; i--)
        if (moves.at(i).relation == relation)
            return get_namespace_name(moves.at(i).from);
    return nullptr;
}

List *add(List *changes, const SchemaChange &change)
{
    return lappend(changes, new (palloc(sizeof(SchemaChange))) SchemaChange(change));
}

List *add_reported(List *changes, Kind kind, const char *query)
{
    ListCell *cell = nullptr;
    foreach (cell, reported(query)) {
        const auto *found = static_cast<Reported *>(lfirst(cell));
        changes = add(changes, {.kind = kind, .object = found->object, .name = found->name, .schema = found->schema});
    }
    return changes;
}

// The relation, and all tables that take their columns from it.
List *with_descendants(Oid relation)
{
    if (get_rel_relkind(relation) != RELKIND_COMPOSITE_TYPE)
        return find_all_inheritors(relation, NoLock, nullptr);
    const Oid type = get_rel_type_id(relation);
    List *relations = lappend_oid(NIL, relation);
    ListCell *cell = nullptr;
    foreach (cell, dependents_of(TypeRelationId, type, RelationRelationId))
        if (GetSysCacheOid1(RELOID, Anum_pg_class_reloftype, ObjectIdGetDatum(lfirst_oid(cell))) == type)
            relations = list_concat(relations, with_descendants(lfirst_oid(cell)));
    return relations;
}

// Adds the change for the relation, and for each that the command reaches through it.
List *add_with_descendants(List *changes, Oid named, SchemaChange change)
{
    if (!change.is_of_column() && change.schema == nullptr)
        change.schema =
            change.renames_relation() ? get_namespace_name(get_rel_namespace(named)) : schema_before_move(named);
    ListCell *relation = nullptr;
    foreach (relation, with_descendants(named)) {
        change.object = lfirst_oid(relation);
        if (change.is_of_column())
            change.schema = get_namespace_name(get_rel_namespace(change.object));
        changes = add(changes, change);
    }
    return changes;
}

List *add_altered(List *changes, const SchemaChange &change)
{
    List *named = reported("SELECT DISTINCT objid, NULL::text FROM pg_catalog.pg_event_trigger_ddl_commands()"
                           " WHERE classid = 'pg_catalog.pg_class'::regclass");
    ListCell *cell = nullptr;
    foreach (cell, named)
        changes = add_with_descendants(changes, static_cast<Reported *>(lfirst(cell))->object, change);
    return changes;
}

// A null column stands for the relation itself.
List *add_intended(List *changes, const RangeVar *name, const char *column, const char *new_name = nullptr)
{
    const Oid relation = name != nullptr ? RangeVarGetRelid(name, NoLock, true) : InvalidOid;
    if (!OidIsValid(relation) || get_rel_persistence(relation) == RELPERSISTENCE_TEMP ||
        !pg::compat::owns_table(relation, GetUserId()))
        return changes;
    return add_with_descendants(changes, relation,
                                {.kind = column != nullptr ? Kind::column_renamed : Kind::object_gone,
                                 .name = column != nullptr ? column : name->relname,
                                 .new_name = new_name,
                                 .schema = get_namespace_name(get_rel_namespace(relation))});
}

List *intended_column_changes(const AlterTableStmt &alter)
{
    List *changes = NIL;
    ListCell *cell = nullptr;
    foreach (cell, alter.cmds)
        if (const auto *part = lfirst_node(AlterTableCmd, cell); part->subtype == AT_DropColumn)
            changes = add_intended(changes, alter.relation, part->name);
        else if (part->subtype == AT_AddColumn)
            changes = add_intended(changes, alter.relation, castNode(ColumnDef, part->def)->colname);
    return changes;
}

List *intended_move(const AlterObjectSchemaStmt &move)
{
    List *changes = add_intended(NIL, move.relation, nullptr);
    if (changes != NIL) {
        const Oid relation = static_cast<SchemaChange *>(linitial(changes))->object;
        moves.add({relation, get_rel_namespace(relation)});
    }
    return changes;
}

List *intended_drops(const DropStmt &drop)
{
    constexpr std::array relations{OBJECT_TABLE, OBJECT_VIEW, OBJECT_MATVIEW, OBJECT_FOREIGN_TABLE};
    List *changes = NIL;
    ListCell *cell = nullptr;
    foreach (cell, std::ranges::count(relations, drop.removeType) > 0 ? drop.objects : NIL)
        changes = add_intended(changes, makeRangeVarFromNameList(lfirst_node(List, cell)), nullptr);
    return changes;
}

List *renamed_objects(const RenameStmt &rename)
{
    if (rename.renameType == OBJECT_COLUMN || rename.renameType == OBJECT_ATTRIBUTE)
        return add_altered(NIL, {.kind = Kind::column_renamed, .name = rename.subname, .new_name = rename.newname});
    if (rename.relation != nullptr && rename.subname == nullptr)
        return add_altered(NIL, {.kind = Kind::object_gone,
                                 .name = rename.relation->relname,
                                 .new_name = rename.newname,
                                 .schema = rename.relation->schemaname});
    return NIL;
}

List *altered_columns(const AlterTableStmt &alter)
{
    List *changes = NIL;
    ListCell *cell = nullptr;
    foreach (cell, alter.cmds) {
        const auto *part = lfirst_node(AlterTableCmd, cell);
        if (part->subtype == AT_AlterColumnType)
            changes = add_altered(changes, {.kind = Kind::column_retyped, .name = part->name});
        else if (part->subtype == AT_AddColumn)
            changes =
                add_altered(changes, {.kind = Kind::column_added, .name = castNode(ColumnDef, part->def)->colname});
    }
    return changes;
}

} // namespace

List *dropped_objects()
{
    List *columns =
        add_reported(NIL, Kind::column_dropped,
                     "SELECT objid, address_names[3], schema_name FROM pg_catalog.pg_event_trigger_dropped_objects()"
                     " WHERE classid = 'pg_catalog.pg_class'::regclass AND objsubid > 0");
    return add_reported(columns, Kind::object_gone,
                        "SELECT objid, address_names[2], schema_name FROM pg_catalog.pg_event_trigger_dropped_objects()"
                        " WHERE object_type IN ('table', 'view', 'materialized view', 'foreign table', 'function') AND "
                        "NOT is_temporary");
}

List *intended_changes(Node *command)
{
    switch (nodeTag(command)) {
    case T_RenameStmt: {
        const RenameStmt &rename = *castNode(RenameStmt, command);
        return add_intended(NIL, rename.relation, rename.subname, rename.newname);
    }
    case T_AlterTableStmt:
        return intended_column_changes(*castNode(AlterTableStmt, command));
    case T_AlterObjectSchemaStmt:
        return intended_move(*castNode(AlterObjectSchemaStmt, command));
    case T_DropStmt:
        return intended_drops(*castNode(DropStmt, command));
    default:
        return NIL;
    }
}

List *altered_objects(Node *command)
{
    if (IsA(command, RenameStmt))
        return renamed_objects(*castNode(RenameStmt, command));
    if (IsA(command, AlterTableStmt))
        return altered_columns(*castNode(AlterTableStmt, command));
    if (IsA(command, AlterObjectSchemaStmt))
        if (const RangeVar *moved = castNode(AlterObjectSchemaStmt, command)->relation)
            return add_altered(NIL, {.kind = Kind::object_gone, .name = moved->relname, .schema = moved->schemaname});
    if (IsA(command, AlterEnumStmt))
        if (const char *value = castNode(AlterEnumStmt, command)->oldVal)
            if (const List *types =
                    reported("SELECT objid, NULL::text FROM pg_catalog.pg_event_trigger_ddl_commands()"))
                return add(NIL, {.kind = Kind::value_renamed,
                                 .object = static_cast<Reported *>(linitial(types))->object,
                                 .name = value});
    return NIL;
}

} // namespace outbox::capture
