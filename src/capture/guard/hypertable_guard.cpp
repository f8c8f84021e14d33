#include "capture/guard/hypertable_guard.hpp"

#include "capture/catalog/list_triggers.hpp"
#include "capture/guard/trigger_guard.hpp"
#include "capture/lists/list_table.hpp"
#include "capture/plan/capture_triggers.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/queue/commit_queue.hpp"
#include "capture/rule/hypertable.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/target.hpp"
#include "capture/write/capture_off.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_trigger.h"
#include "commands/trigger.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// create_hypertable(migrate_data => true) inserts each row into a chunk, and then truncates the table. Consumers would
// get every row as a new one, and then drop them all. Only then does a hypertable with rows of its own get a chunk.
void refuse_migration(const FormData_pg_trigger &copy, Oid hypertable)
{
    const bool is_adopted = copy.tgfoid == pg::function_oid("adopted_row");
    const bool is_captured = copy.tgfoid == pg::function_oid("capture") && !capture_is_off();
    if (!(is_adopted || is_captured) || !is_new_hypertable(hypertable))
        return;
    Relation table = table_open(hypertable, AccessShareLock);
    const Trigger *original = find_trigger(table, NameStr(copy.tgname));
    const bool is_silent =
        SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA && original->tgenabled == TRIGGER_FIRES_ON_ORIGIN;
    if (!is_silent && has_own_rows(table))
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("cannot move the rows of %s table \"%s\" into chunks", is_adopted ? "adopted" : "tracked",
                       RelationGetRelationName(table)),
                errdetail("TimescaleDB inserts each row again, which would make an event as if the row were new."),
                is_adopted ? errhint("In one transaction, call outbox.untrack(), create_hypertable(), and "
                                     "outbox.adopt() with its options.")
                           : errhint("In one transaction, call outbox.capture_off() and then create_hypertable()."));
    table_close(table, NoLock);
}

// TimescaleDB copies a trigger as the hypertable's owner. Without these privileges, inserts would work until the day
// when one needs a new chunk.
void require_copyable_triggers(Oid hypertable)
{
    Relation table = table_open(hypertable, AccessShareLock);
    const Oid owner = table->rd_rel->relowner;
    const auto may = [&](PGFunction has_privilege, Oid object, const char *privilege) {
        return DatumGetBool(DirectFunctionCall3(has_privilege, ObjectIdGetDatum(owner), ObjectIdGetDatum(object),
                                                CStringGetTextDatum(privilege)));
    };
    for (const char *name : {"capture", "adopted_row"}) {
        const Oid function = pg::function_oid(name);
        if (!has_trigger_of(hypertable, name) ||
            (may(has_function_privilege_id_id, function, "EXECUTE") &&
             may(has_schema_privilege_id_id, get_func_namespace(function), "USAGE")))
            continue;
        const char *role = GetUserNameFromId(owner, false);
        ereport(
            ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
            errmsg("owner of hypertable \"%s\" cannot use function outbox.%s()", RelationGetRelationName(table), name),
            errdetail("TimescaleDB creates the triggers of each new chunk as role \"%s\".", role),
            errhint("Grant that role USAGE on schema outbox, and EXECUTE on the function."));
    }
    table_close(table, NoLock);
}

// This also sees a table become a hypertable, because create_hypertable() ends by giving it a trigger.
void guard_trigger_of_hypertable(const FormData_pg_trigger &trigger)
{
    const Oid table = trigger.tgrelid;
    if (trigger.tgfoid == pg::function_oid("capture")) {
        require_capture_privilege();
        guard_new_trigger(trigger.oid);
    }
    // A restore turns this off. Its grants come last, and it must not fail on a list that an earlier version accepted.
    if (!check_function_bodies)
        return;
    require_copyable_triggers(table);
    if (is_new_hypertable(table) && (parents_of_list_table(table) != NIL || tables_reporting_to(table) != NIL))
        refuse_lists_of_hypertable(table);
}

} // namespace

void guard_timescale_trigger(Oid oid)
{
    if (!has_hypertables())
        return;
    CommandCounterIncrement();
    const FormData_pg_trigger *trigger = trigger_row(oid);
    if (trigger == nullptr)
        elog(ERROR, "could not find trigger %u", oid);
    if (!TRIGGER_FOR_ROW(trigger->tgtype)) // TimescaleDB leaves the others to the server
        return;
    if (const Oid hypertable = hypertable_of_trigger(trigger->tgrelid, NameStr(trigger->tgname));
        OidIsValid(hypertable))
        refuse_migration(*trigger, hypertable);
    else if (is_hypertable(trigger->tgrelid))
        guard_trigger_of_hypertable(*trigger);
}

// A change that waits for the commit still needs its chunk. Writing it now is not possible either, because the chunk's
// triggers, indexes and large values are already gone.
void guard_dropped_chunk(Oid relation)
{
    const Oid hypertable = has_pending_events() ? hypertable_of(relation) : InvalidOid;
    if (!OidIsValid(hypertable))
        return;
    Relation table = table_open(hypertable, AccessShareLock);
    ListCell *cell = nullptr;
    foreach (cell, capture_triggers(table))
        if (const Rule rule = parse_trigger_rule(*static_cast<Trigger *>(lfirst(cell)));
            rule.coalesces() || rule.serialize.is("commit"))
            ereport(ERROR, errcode(ERRCODE_OBJECT_IN_USE),
                    errmsg("cannot drop a chunk of table \"%s\" while events wait for the commit",
                           RelationGetRelationName(table)),
                    errdetail("The table's rule makes its events at commit, from the rows in its chunks."),
                    errhint("Drop the chunks in a transaction of their own."));
    table_close(table, NoLock);
}

} // namespace outbox::capture
