#include "capture/rule/target.hpp"

#include "capture/rule/citus.hpp"
#include "capture/rule/hypertable.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "access/relation.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/catalog.h"
#include "catalog/namespace.h"
#include "catalog/objectaddress.h"
#include "catalog/partition.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "commands/trigger.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

[[noreturn]] void refuse_kind(Relation relation, const char *hint)
{
    ereport(ERROR, errcode(ERRCODE_WRONG_OBJECT_TYPE),
            errmsg("changes of relation \"%s\" cannot be captured", RelationGetRelationName(relation)),
            errdetail_relkind_not_supported(relation->rd_rel->relkind), errhint("%s", hint));
    pg_unreachable();
}

[[noreturn]] void refuse_table(Relation table, const char *detail, const char *hint)
{
    ereport(ERROR, errcode(ERRCODE_WRONG_OBJECT_TYPE),
            errmsg("changes of table \"%s\" cannot be captured", RelationGetRelationName(table)),
            errdetail("%s", detail), errhint("%s", hint));
    pg_unreachable();
}

List *find_partitions(Relation table)
{
    if (table->rd_rel->relkind != RELKIND_PARTITIONED_TABLE)
        return NIL;
    return list_delete_oid(find_all_inheritors(RelationGetRelid(table), AccessShareLock, nullptr),
                           RelationGetRelid(table));
}

// The next invalidation frees the result, and any catalog lookup can process one.
Trigger *find_cached_trigger(Relation table, const char *name)
{
    const TriggerDesc *triggers = table->trigdesc;
    for (int i = 0; triggers != nullptr && i < triggers->numtriggers; i++)
        if (strcmp(triggers->triggers[i].tgname, name) == 0)
            return &triggers->triggers[i];
    return nullptr;
}

// The name of a trigger that is no copy of a partitioned table's; null: there is none.
const char *find_own_capture(Relation partition)
{
    const Oid capture = pg::function_oid("capture");
    const TriggerDesc *triggers = partition->trigdesc;
    for (int i = 0; triggers != nullptr && i < triggers->numtriggers; i++)
        if (triggers->triggers[i].tgfoid == capture && !triggers->triggers[i].tgisclone)
            return pstrdup(triggers->triggers[i].tgname);
    return nullptr;
}

} // namespace

void check_capturable(Relation relation)
{
    switch (relation->rd_rel->relkind) {
    case RELKIND_RELATION:
    case RELKIND_PARTITIONED_TABLE:
        break;
    case RELKIND_VIEW:
    case RELKIND_MATVIEW:
        refuse_kind(relation, "Track the tables that it reads.");
    case RELKIND_FOREIGN_TABLE:
        refuse_kind(relation, "Track the table on the remote server.");
    default:
        refuse_kind(relation, "Track a table.");
    }
    if (IsSystemRelation(relation))
        refuse_table(relation, "It is a system catalog.", "Track a table of your own.");
    if (relation->rd_rel->relpersistence == RELPERSISTENCE_TEMP)
        refuse_table(relation, "It is a temporary table: its rows are for one session only.",
                     "Track a permanent table, or write events with outbox.emit().");
    if (RelationGetNamespace(relation) == get_namespace_oid("outbox", true))
        refuse_table(relation, "It is a table of outbox_relay itself.", "Track a table of your own.");
}

Relation open_target(Oid table)
{
    pg::require_preload();
    Relation relation = try_relation_open(table, AccessShareLock);
    if (relation == nullptr)
        ereport(ERROR, errcode(ERRCODE_UNDEFINED_TABLE), errmsg("there is no table with OID %u", table),
                errhint("Give the table's name: it is looked up when the function is called."));
    check_capturable(relation);
    // CREATE TRIGGER asks the same, but only if there is something to change.
    const AclResult allowed = pg_class_aclcheck(table, GetUserId(), ACL_TRIGGER);
    if (allowed != ACLCHECK_OK)
        aclcheck_error(allowed, OBJECT_TABLE, RelationGetRelationName(relation));
    return relation;
}

Oid trigger_oid(Relation table, const char *name)
{
    const Trigger *trigger = find_cached_trigger(table, name);
    return trigger != nullptr ? trigger->tgoid : InvalidOid;
}

const Trigger *find_trigger(Relation table, const char *name)
{
    TriggerDesc only{.triggers = find_cached_trigger(table, name), .numtriggers = 1};
    return only.triggers != nullptr ? CopyTriggerDesc(&only)->triggers : nullptr;
}

const FormData_pg_trigger *trigger_row(Oid trigger)
{
    Relation catalog = table_open(TriggerRelationId, AccessShareLock);
    HeapTuple tuple = get_catalog_object_by_oid(catalog, Anum_pg_trigger_oid, trigger);
    table_close(catalog, AccessShareLock);
    return HeapTupleIsValid(tuple) ? reinterpret_cast<Form_pg_trigger>(GETSTRUCT(tuple)) : nullptr;
}

bool is_row_trigger_name(const char *name)
{
    return strcmp(name, row_trigger_name) == 0 || is_name_on_shard(name, row_trigger_name);
}

Oid row_trigger_oid(Relation table)
{
    const TriggerDesc *triggers = table->trigdesc;
    for (int i = 0; triggers != nullptr && i < triggers->numtriggers; i++)
        if (is_row_trigger_name(triggers->triggers[i].tgname))
            return triggers->triggers[i].tgoid;
    return InvalidOid;
}

void refuse_tracked_partition(Relation table)
{
    const Trigger *trigger = find_trigger(table, row_trigger_name);
    if (trigger == nullptr)
        return;
    if (const Oid hypertable = hypertable_of_trigger(RelationGetRelid(table), row_trigger_name); OidIsValid(hypertable))
        ereport(ERROR, errcode(ERRCODE_WRONG_OBJECT_TYPE),
                errmsg("table \"%s\" is tracked through its hypertable", RelationGetRelationName(table)),
                errdetail("It is a chunk of \"%s\".", get_rel_name(hypertable)),
                errhint("Call the function for the hypertable."));
    if (!trigger->tgisclone)
        return;
    const char *parent = get_rel_name(get_partition_parent(RelationGetRelid(table), true));
    ereport(ERROR, errcode(ERRCODE_WRONG_OBJECT_TYPE),
            errmsg("table \"%s\" is tracked through its partitioned table", RelationGetRelationName(table)),
            errdetail("It is a partition of \"%s\".", parent),
            errhint("Call outbox.track() or outbox.untrack() for the partitioned table that is tracked."));
}

void refuse_other_capture_triggers(Relation table)
{
    const Oid capture = pg::function_oid("capture");
    const TriggerDesc *triggers = table->trigdesc;
    for (int i = 0; triggers != nullptr && i < triggers->numtriggers; i++) {
        const Trigger &trigger = triggers->triggers[i];
        const bool our_name =
            strcmp(trigger.tgname, row_trigger_name) == 0 || strcmp(trigger.tgname, truncate_trigger_name) == 0;
        if (our_name == (trigger.tgfoid == capture))
            continue;
        ereport(
            ERROR, errcode(ERRCODE_DUPLICATE_OBJECT),
            errmsg("table \"%s\" has a trigger \"%s\" that conflicts with capture", RelationGetRelationName(table),
                   trigger.tgname),
            our_name ? errdetail("outbox.track() needs the name for its own trigger.")
                     : errdetail("It runs outbox.capture() too: each change would be captured twice."),
            our_name
                ? errhint("Rename that trigger first.")
                : errhint("Drop that trigger and repeat this call in one transaction, so that no change is missed."));
    }
}

void refuse_captured_partitions(Relation table)
{
    ListCell *cell = nullptr;
    foreach (cell, find_partitions(table)) {
        Relation partition = relation_open(lfirst_oid(cell), NoLock);
        if (const char *trigger = find_own_capture(partition))
            ereport(
                ERROR, errcode(ERRCODE_DUPLICATE_OBJECT),
                errmsg("partition \"%s\" of table \"%s\" has its own rule", RelationGetRelationName(partition),
                       RelationGetRelationName(table)),
                errdetail("Its trigger \"%s\" would capture a change that the table's rule captures too.", trigger),
                errhint("Untrack the partition and repeat this call in one transaction, so that no change is missed."));
        relation_close(partition, NoLock);
    }
}

void warn_of_earlier_triggers(Relation table)
{
    const TriggerDesc *triggers = CopyTriggerDesc(table->trigdesc);
    for (int i = 0; triggers != nullptr && i < triggers->numtriggers; i++) {
        const Trigger &trigger = triggers->triggers[i];
        if (strcmp(trigger.tgname, row_trigger_name) >= 0)
            break; // they are sorted by name
        if (TRIGGER_FOR_AFTER(trigger.tgtype) && TRIGGER_FOR_ROW(trigger.tgtype))
            ereport(WARNING,
                    errmsg("trigger \"%s\" of table \"%s\" fires before the capture", trigger.tgname,
                           RelationGetRelationName(table)),
                    errdetail("The trigger's changes to other rows are captured before the change that fired it."),
                    errhint("Give it a name that sorts after \"%s\".", row_trigger_name));
    }
}

bool has_own_rows(Relation table)
{
    TupleTableSlot *row = table_slot_create(table, nullptr);
    TableScanDesc scan = pg::compat::scan_table(table, SnapshotSelf);
    const bool found = table_scan_getnextslot(scan, ForwardScanDirection, row);
    table_endscan(scan);
    ExecDropSingleTupleTableSlot(row);
    return found;
}

const char *qualified_name(Relation table)
{
    return quote_qualified_identifier(get_namespace_name(RelationGetNamespace(table)), RelationGetRelationName(table));
}

} // namespace outbox::capture
