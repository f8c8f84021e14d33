#include "capture/ddl/schema_change.hpp"

#include "capture/ddl/ddl_report.hpp"

extern "C" {
#include "access/htup_details.h"
#include "catalog/pg_inherits.h"
#include "nodes/parsenodes.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

using Kind = SchemaChange::Kind;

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
    List *typed_tables =
        scan_catalog(RelationRelationId, Anum_pg_class_reloftype, get_rel_type_id(relation),
                     [](HeapTuple tuple) { return reinterpret_cast<Form_pg_class>(GETSTRUCT(tuple))->oid; });
    List *relations = lappend_oid(NIL, relation);
    ListCell *cell = nullptr;
    foreach (cell, typed_tables)
        relations = list_concat(relations, with_descendants(lfirst_oid(cell)));
    return relations;
}

// Adds the change for each relation that the command reached.
List *add_altered(List *changes, SchemaChange change)
{
    List *named = reported("SELECT DISTINCT objid, NULL::text FROM pg_catalog.pg_event_trigger_ddl_commands()"
                           " WHERE classid = 'pg_catalog.pg_class'::regclass");
    ListCell *cell = nullptr;
    ListCell *relation = nullptr;
    foreach (cell, named)
        foreach (relation, with_descendants(static_cast<Reported *>(lfirst(cell))->object)) {
            change.object = lfirst_oid(relation);
            if (change.is_of_column())
                change.schema = get_namespace_name(get_rel_namespace(change.object));
            changes = add(changes, change);
        }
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
            return add(NIL, {.kind = Kind::value_renamed, .name = value});
    return NIL;
}

} // namespace outbox::capture
