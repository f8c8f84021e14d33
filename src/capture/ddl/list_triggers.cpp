#include "capture/ddl/list_triggers.hpp"

#include "capture/ddl/ddl_report.hpp"
#include "capture/lists/list_table.hpp"
#include "capture/rule/column_names.hpp"
#include "capture/rule/target.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "access/htup_details.h"
#include "access/relation.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_trigger.h"
#include "commands/defrem.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// All rules with a list in the table share this one.
constexpr const char *list_truncate_name = "!outbox_lists_truncate";

// The server forbids two constraint triggers of one name, so it has the name of the rule's table.
const char *choose_name(Relation table, Oid parent)
{
    const char *name = makeObjectName("!outbox_list", get_rel_name(parent), nullptr);
    for (int number = 2; find_trigger(table, name) != nullptr; number++)
        name = makeObjectName("!outbox_list", get_rel_name(parent), psprintf("%d", number));
    return name;
}

const Trigger *find_truncate_trigger(Relation table)
{
    const Oid function = pg::function_oid(list_trigger_function);
    const Trigger *trigger = find_trigger(table, list_truncate_name);
    return trigger != nullptr && trigger->tgfoid == function ? trigger : nullptr;
}

} // namespace

List *tables_reporting_to(Oid parent)
{
    List *tables = scan_catalog(TriggerRelationId, Anum_pg_trigger_tgconstrrelid, parent, [](HeapTuple row) {
        const auto *trigger = reinterpret_cast<Form_pg_trigger>(GETSTRUCT(row));
        const bool reports = !trigger->tgisinternal && !OidIsValid(trigger->tgparentid) &&
                             trigger->tgfoid == pg::function_oid(list_trigger_function);
        return reports ? trigger->tgrelid : InvalidOid;
    });
    return list_delete_oid(tables, InvalidOid);
}

void resolve_lists(const Rule &rule)
{
    if (!rule.lists.empty() && !OidIsValid(pg::function_oid(list_trigger_function)))
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("rule key \"lists\" needs version 1.2"), errhint("Run ALTER EXTENSION outbox_relay UPDATE."));
    for (ListRule &list : rule.lists) {
        Relation table = open_list_table(rule, list);
        if (!pg::compat::owns_table(RelationGetRelid(table), GetUserId()))
            ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                    errmsg("must be owner of table \"%s\" to publish it as list \"%s\"", RelationGetRelationName(table),
                           list.name),
                    errhint("Call the function as a role that owns both tables."));
        for (const auto &[key, value] : {std::pair("key", &list.key), {"value", &list.value}, {"mask", &list.mask}})
            resolve_names(value, psprintf("lists.%s.%s", list.name, key), RelationGetDescr(table));
        list.has_objects |= list.value.count > 1;
        relation_close(table, NoLock);
    }
}

ListTriggers::ListTriggers(Oid parent, const EntityPlan *entity, Disabled disabled)
{
    for (const ListPlan &list : entity != nullptr ? entity->lists : std::span<ListPlan>())
        wanted_ = list_append_unique_oid(wanted_, list.table);
    unwanted_ = list_difference_oid(tables_reporting_to(parent), wanted_);
    ListCell *cell = nullptr;
    foreach (cell, list_concat_copy(wanted_, unwanted_)) {
        Relation table = try_relation_open(lfirst_oid(cell), AccessShareLock);
        if (table == nullptr)
            continue;
        if (list_member_oid(wanted_, lfirst_oid(cell)))
            require(table, parent, disabled);
        else
            remove(table, parent);
        relation_close(table, AccessShareLock);
    }
}

void ListTriggers::require(Relation table, Oid parent, Disabled disabled)
{
    const char *name = qualified_name(table);
    const auto ensure = [&](const Trigger *trigger, char *create) {
        if (trigger == nullptr)
            commands_ = lappend(commands_, create);
        else if (trigger->tgenabled == TRIGGER_DISABLED && disabled == Disabled::enable)
            commands_ = lappend(commands_,
                                psprintf("ALTER TABLE %s ENABLE TRIGGER %s", name, quote_identifier(trigger->tgname)));
    };
    char *for_rows =
        psprintf("CREATE CONSTRAINT TRIGGER %s AFTER INSERT OR UPDATE OR DELETE ON %s FROM %s"
                 " FOR EACH ROW EXECUTE FUNCTION outbox.%s()",
                 quote_identifier(choose_name(table, parent)), name,
                 quote_qualified_identifier(get_namespace_name(get_rel_namespace(parent)), get_rel_name(parent)),
                 list_trigger_function);
    ensure(find_list_trigger(table, parent), for_rows);
    char *for_truncate = psprintf("CREATE TRIGGER %s BEFORE TRUNCATE ON %s EXECUTE FUNCTION outbox.%s()",
                                  quote_identifier(list_truncate_name), name, list_trigger_function);
    ensure(find_truncate_trigger(table), for_truncate);
}

void ListTriggers::remove(Relation table, Oid parent)
{
    const auto drop = [&](const char *trigger) {
        commands_ =
            lappend(commands_, psprintf("DROP TRIGGER %s ON %s", quote_identifier(trigger), qualified_name(table)));
    };
    const Trigger *trigger = find_list_trigger(table, parent);
    if (trigger == nullptr)
        return;
    drop(trigger->tgname);
    if (list_length(list_triggers(table)) == 1 && find_truncate_trigger(table) != nullptr)
        drop(list_truncate_name);
}

void ListTriggers::lock() const
{
    ListCell *cell = nullptr;
    foreach (cell, wanted_)
        LockRelationOid(lfirst_oid(cell), ShareRowExclusiveLock);
    foreach (cell, unwanted_)
        if (pg::compat::owns_table(lfirst_oid(cell), GetUserId())) // or DROP TRIGGER is refused
            LockRelationOid(lfirst_oid(cell), AccessExclusiveLock);
}

void ListTriggers::establish() const
{
    ListCell *cell = nullptr;
    foreach (cell, commands_)
        if (const auto *command = static_cast<const char *>(lfirst(cell));
            SPI_execute(command, false, 0) != SPI_OK_UTILITY)
            elog(ERROR, "could not run: %s", command);
}

void drop_orphaned_list_triggers()
{
    ListCell *cell = nullptr;
    foreach (
        cell,
        reported("SELECT objid, address_names[2], address_names[1] FROM pg_catalog.pg_event_trigger_dropped_objects()"
                 " WHERE object_type = 'trigger' AND NOT original AND address_names[3] ~ '^!outbox_list_'")) {
        const auto *dropped = static_cast<Reported *>(lfirst(cell));
        const Oid oid = get_relname_relid(dropped->name, get_namespace_oid(dropped->schema, true));
        Relation table = OidIsValid(oid) ? try_relation_open(oid, AccessShareLock) : nullptr;
        if (table == nullptr)
            continue;
        const Trigger *orphan = list_triggers(table) == NIL ? find_truncate_trigger(table) : nullptr;
        const ObjectAddress address{.classId = TriggerRelationId,
                                    .objectId = orphan != nullptr ? orphan->tgoid : InvalidOid};
        relation_close(table, NoLock);
        if (orphan != nullptr)
            performDeletion(&address, DROP_RESTRICT, PERFORM_DELETION_INTERNAL);
    }
}

} // namespace outbox::capture
