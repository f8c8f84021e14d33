#include "capture/catalog/list_triggers.hpp"

#include "capture/catalog/ddl_report.hpp"
#include "capture/lists/list_table.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/column_names.hpp"
#include "capture/rule/hypertable.hpp"
#include "capture/rule/own_ddl.hpp"
#include "capture/rule/target.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/guard.hpp"

extern "C" {
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_trigger.h"
#include "commands/defrem.h"
#include "commands/trigger.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

constexpr const char *list_trigger_prefix = "!outbox_list";
// All rules with a list in the table share this one.
constexpr const char *list_truncate_name = "!outbox_lists_truncate";

// The server forbids two constraint triggers of one name, so it has the name of the rule's table.
const char *choose_name(Relation table, Oid parent)
{
    const char *name = makeObjectName(list_trigger_prefix, get_rel_name(parent), nullptr);
    for (int number = 2; find_trigger(table, name) != nullptr; number++)
        name = makeObjectName(list_trigger_prefix, get_rel_name(parent), psprintf("%d", number));
    return name;
}

const Trigger *find_truncate_trigger(Relation table)
{
    const Oid function = pg::function_oid(list_trigger_function);
    const Trigger *trigger = find_trigger(table, list_truncate_name);
    return trigger != nullptr && trigger->tgfoid == function ? trigger : nullptr;
}

// As when the rule's table is dropped, this needs no privilege on the list's table, which may have a new owner.
void drop_list_triggers(Oid oid, Oid parent)
{
    Relation table = try_relation_open(oid, AccessShareLock);
    if (table == nullptr)
        return;
    const Trigger *for_rows = find_list_trigger(table, parent);
    const bool is_last = list_length(list_triggers(table)) == (for_rows != nullptr ? 1 : 0);
    ObjectAddresses *triggers = new_object_addresses();
    for (const Trigger *trigger : {for_rows, is_last ? find_truncate_trigger(table) : nullptr})
        if (trigger != nullptr) {
            const ObjectAddress address{.classId = TriggerRelationId, .objectId = trigger->tgoid};
            add_exact_object_address(&address, triggers);
        }
    relation_close(table, NoLock);
    performMultipleDeletions(triggers, DROP_RESTRICT, PERFORM_DELETION_INTERNAL);
    CommandCounterIncrement();
}

// The copies on partitions do not count.
bool is_list_trigger(const FormData_pg_trigger *trigger)
{
    return !trigger->tgisinternal && !OidIsValid(trigger->tgparentid) &&
           trigger->tgfoid == pg::function_oid(list_trigger_function);
}

} // namespace

List *tables_reporting_to(Oid parent)
{
    List *tables = NIL;
    ListCell *cell = nullptr;
    foreach (cell, dependents_of(RelationRelationId, parent, TriggerRelationId))
        if (const FormData_pg_trigger *trigger = trigger_row(lfirst_oid(cell));
            trigger != nullptr && trigger->tgconstrrelid == parent && is_list_trigger(trigger))
            tables = list_append_unique_oid(tables, trigger->tgrelid);
    return tables;
}

List *parents_of_list_table(Oid table)
{
    List *parents = scan_catalog(
        TriggerRelationId, Anum_pg_trigger_tgrelid, table,
        [](HeapTuple row) {
            const auto *trigger = reinterpret_cast<Form_pg_trigger>(GETSTRUCT(row));
            return is_list_trigger(trigger) ? trigger->tgconstrrelid : InvalidOid;
        },
        TriggerRelidNameIndexId);
    return list_delete_oid(parents, InvalidOid);
}

void resolve_lists(const Rule &rule)
{
    for (ListRule &list : rule.lists) {
        Relation table = open_list_table(rule, list);
        // Compiling does not refuse this, because writes must go on under a rule that an earlier version accepted.
        if (is_hypertable(RelationGetRelid(table)))
            refuse_lists_of_hypertable(RelationGetRelid(table));
        if (find_list_trigger(table, rule.table) == nullptr &&
            !pg::compat::owns_table(RelationGetRelid(table), GetUserId()))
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

bool has_same_lists(Relation table, Jsonb *rule)
{
    const auto lists_of = [](Jsonb *json) {
        JsonbValue lists;
        return getKeyJsonValueFromContainer(&json->root, "lists", static_cast<int>(strlen("lists")), &lists) != nullptr
                   ? JsonbToCString(nullptr, &JsonbValueToJsonb(&lists)->root, 0)
                   : "";
    };
    const Trigger *trigger = find_trigger(table, row_trigger_name);
    const char *current = "";
    if (trigger != nullptr)
        (void)pg::attempt([&] { current = lists_of(rule_to_jsonb(parse_trigger_rule(*trigger))); });
    return strcmp(current, lists_of(rule)) == 0;
}

ListTriggers::ListTriggers(Oid parent, const EntityPlan *entity, bool lists_change, Disabled disabled)
    : parent_(parent), unwanted_(tables_reporting_to(parent))
{
    List *wanted = NIL;
    for (const ListPlan &list : entity != nullptr ? entity->lists : std::span<ListPlan>())
        wanted = list_append_unique_oid(wanted, list.table);
    unwanted_ = list_difference_oid(unwanted_, wanted);
    ListCell *cell = nullptr;
    foreach (cell, wanted) {
        Relation table = relation_open(lfirst_oid(cell), NoLock);
        require(table, disabled);
        relation_close(table, NoLock);
    }
    if (lists_change || commands_ != NIL)
        to_lock_ = wanted;
}

void ListTriggers::require(Relation table, Disabled disabled)
{
    const char *name = qualified_name(table);
    const auto ensure = [&](const Trigger *trigger, const char *new_name, const char *create) {
        const auto add = [&](const char *command, const char *trigger_name) {
            commands_ = lappend(commands_, pstrdup(with_default_mode(command, name, trigger_name)));
        };
        if (trigger == nullptr)
            add(create, new_name);
        else if (trigger->tgenabled == TRIGGER_DISABLED && disabled == Disabled::enable)
            add(psprintf("ALTER TABLE %s ENABLE TRIGGER %s", name, quote_identifier(trigger->tgname)), trigger->tgname);
    };
    const char *row_name = choose_name(table, parent_);
    char *for_rows =
        psprintf("CREATE CONSTRAINT TRIGGER %s AFTER INSERT OR UPDATE OR DELETE ON %s FROM %s"
                 " FOR EACH ROW EXECUTE FUNCTION outbox.%s()",
                 quote_identifier(row_name), name,
                 quote_qualified_identifier(get_namespace_name(get_rel_namespace(parent_)), get_rel_name(parent_)),
                 list_trigger_function);
    ensure(find_list_trigger(table, parent_), row_name, for_rows);
    char *for_truncate = psprintf("CREATE TRIGGER %s BEFORE TRUNCATE ON %s EXECUTE FUNCTION outbox.%s()",
                                  quote_identifier(list_truncate_name), name, list_trigger_function);
    ensure(find_truncate_trigger(table), list_truncate_name, for_truncate);
}

void ListTriggers::lock() const
{
    if (unwanted_ != NIL && !pg::compat::owns_table(parent_, GetUserId()))
        ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                errmsg("must be owner of table \"%s\" to remove its lists", get_rel_name(parent_)),
                errhint("Let the owner change the rule."));
    ListCell *cell = nullptr;
    foreach (cell, to_lock_)
        LockRelationOid(lfirst_oid(cell), ShareRowExclusiveLock);
    foreach (cell, unwanted_)
        LockRelationOid(lfirst_oid(cell), AccessExclusiveLock);
}

void ListTriggers::establish() const
{
    ListCell *cell = nullptr;
    foreach (cell, commands_)
        run_own_ddl(static_cast<const char *>(lfirst(cell)));
    foreach (cell, unwanted_)
        drop_list_triggers(lfirst_oid(cell), parent_);
}

void drop_orphaned_list_triggers()
{
    ListCell *cell = nullptr;
    foreach (cell,
             reported(psprintf(
                 "SELECT objid, address_names[2], address_names[1] FROM pg_catalog.pg_event_trigger_dropped_objects()"
                 " WHERE object_type = 'trigger' AND NOT original AND pg_catalog.starts_with(address_names[3], '%s')",
                 list_trigger_prefix))) {
        const auto *dropped = static_cast<Reported *>(lfirst(cell));
        if (const Oid table = get_relname_relid(dropped->name, get_namespace_oid(dropped->schema, true));
            OidIsValid(table))
            drop_list_triggers(table, InvalidOid);
    }
}

} // namespace outbox::capture
