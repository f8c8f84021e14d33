#include "capture/queue/replicated_truncate.hpp"

#include "capture/queue/change_queue.hpp"
#include "capture/queue/commit_queue.hpp"
#include "log/foreign_rows.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_subscription_rel.h"
#include "catalog/pg_trigger.h"
#include "commands/trigger.h"
#include "replication/worker_internal.h"
#include "storage/lmgr.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"
}

namespace outbox::capture {

namespace {

// This function exists even while an update is pending, and no query takes its triggers for those of a rule.
constexpr const char *trigger_function = "skip_replicated_row";
// The server appends the trigger's OID.
constexpr const char *trigger_name = "!outbox_flush";

bool must_check_triggers = true;

void watch_catalogs()
{
    static bool registered = false;
    if (std::exchange(registered, true))
        return;
    CacheRegisterRelcacheCallback([](Datum, Oid) { must_check_triggers = true; }, 0);
    CacheRegisterSyscacheCallback(
        SUBSCRIPTIONRELMAP, [](Datum, pg::compat::CacheId, uint32) { must_check_triggers = true; }, 0);
}

// Those whose changes this worker applies. Locking a table that is still being copied would wait for the copy.
List *applied_tables()
{
    if (OidIsValid(MyLogicalRepWorker->relid))
        return list_make1_oid(MyLogicalRepWorker->relid);
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_subscription_rel_srsubid, BTEqualStrategyNumber, F_OIDEQ,
                ObjectIdGetDatum(MyLogicalRepWorker->subid));
    Relation catalog = table_open(SubscriptionRelRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, nullptr, 1, &key);
    List *tables = NIL;
    while (HeapTuple row = systable_getnext(scan))
        if (const auto *table = reinterpret_cast<Form_pg_subscription_rel>(GETSTRUCT(row));
            (table->srsubstate == SUBREL_STATE_READY || table->srsubstate == SUBREL_STATE_SYNCDONE) &&
            get_rel_relkind(table->srrelid) != RELKIND_SEQUENCE)
            tables = lappend_oid(tables, table->srrelid);
    systable_endscan(scan);
    table_close(catalog, AccessShareLock);
    return tables;
}

// Returns a copy of its row in pg_trigger; null: there is none. This takes no lock on the table.
HeapTuple find_flush_trigger(Relation catalog, Oid table, Oid function)
{
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_trigger_tgrelid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(table));
    SysScanDesc scan = systable_beginscan(catalog, TriggerRelidNameIndexId, true, nullptr, 1, &key);
    HeapTuple found = nullptr;
    while (HeapTuple row = systable_getnext(scan))
        if (const auto *trigger = reinterpret_cast<Form_pg_trigger>(GETSTRUCT(row));
            trigger->tgisinternal && trigger->tgfoid == function)
            found = heap_copytuple(row);
    systable_endscan(scan);
    return found;
}

char &firing_mode(HeapTuple trigger)
{
    return reinterpret_cast<Form_pg_trigger>(GETSTRUCT(trigger))->tgenabled;
}

void create_flush_trigger(Oid table, Oid function)
{
    CreateTrigStmt *statement = makeNode(CreateTrigStmt);
    statement->trigname = pstrdup(trigger_name);
    statement->timing = TRIGGER_TYPE_BEFORE;
    statement->events = TRIGGER_TYPE_TRUNCATE;
    const ObjectAddress trigger =
        CreateTriggerFiringOn(statement, nullptr, table, InvalidOid, InvalidOid, InvalidOid, function, InvalidOid,
                              nullptr, true, false, TRIGGER_FIRES_ON_REPLICA);
    // Nobody has asked for the trigger, so DROP EXTENSION removes it without CASCADE.
    const ObjectAddress callee{.classId = ProcedureRelationId, .objectId = function};
    recordDependencyOn(&trigger, &callee, DEPENDENCY_AUTO);
}

// ENABLE TRIGGER ALL and DISABLE TRIGGER ALL also change internal triggers.
void ensure_flush_trigger(Relation catalog, Oid table, Oid function)
{
    if (HeapTuple trigger = find_flush_trigger(catalog, table, function);
        trigger != nullptr && firing_mode(trigger) == TRIGGER_FIRES_ON_REPLICA)
        return;
    LockRelationOid(table, ShareRowExclusiveLock);
    if (HeapTuple trigger = find_flush_trigger(catalog, table, function)) {
        firing_mode(trigger) = TRIGGER_FIRES_ON_REPLICA;
        CatalogTupleUpdate(catalog, &trigger->t_self, trigger);
        CacheInvalidateRelcacheByRelid(table);
    } else if (SearchSysCacheExists1(RELOID, ObjectIdGetDatum(table))) {
        create_flush_trigger(table, function);
    }
    CommandCounterIncrement();
}

// The initial copy truncates nothing, and the apply worker would have to wait for its lock.
bool is_copying()
{
    return OidIsValid(MyLogicalRepWorker->relid) && MyLogicalRepWorker->relstate != SUBREL_STATE_CATCHUP;
}

// A trigger runs in a child of its statement's memory context, which the server deletes after the last AFTER trigger.
void write_immediately_until_statement_ends()
{
    MemoryContext statement = MemoryContextGetParent(CurrentMemoryContext);
    auto *at_end = new (MemoryContextAlloc(statement, sizeof(MemoryContextCallback)))
        MemoryContextCallback{.func = [](void *) { writes_immediately = false; }};
    MemoryContextRegisterResetCallback(statement, at_end);
    writes_immediately = true;
}

} // namespace

void watch_replicated_truncates()
{
    if (likely(MyLogicalRepWorker == nullptr) || !must_check_triggers || is_copying())
        return;
    watch_catalogs();
    const Oid function = pg::function_oid(trigger_function);
    // The flag is cleared first, so that an invalidation during the check causes another.
    must_check_triggers = false;
    PG_TRY();
    {
        Relation catalog = table_open(TriggerRelationId, RowExclusiveLock);
        ListCell *cell = nullptr;
        foreach (cell, applied_tables())
            ensure_flush_trigger(catalog, lfirst_oid(cell), function);
        table_close(catalog, RowExclusiveLock);
    }
    PG_CATCH();
    {
        must_check_triggers = true; // a rule that records its failures continues
        PG_RE_THROW();
    }
    PG_END_TRY();
}

void before_replicated_truncate()
{
    if (MyLogicalRepWorker == nullptr || writes_immediately)
        return;
    // An error here ends the worker, so nothing has to reset the flag.
    is_between_statements = true;
    (void)flush_pending_events();
    is_between_statements = false;
    write_immediately_until_statement_ends();
}

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_skip_replicated_row)

Datum outbox_skip_replicated_row(PG_FUNCTION_ARGS)
{
    const auto *call = reinterpret_cast<TriggerData *>(fcinfo->context);
    if (!CALLED_AS_TRIGGER(fcinfo) || !call->tg_trigger->tgisinternal)
        return outbox::log::skip_replicated_row(fcinfo);
    outbox::capture::before_replicated_truncate();
    return Datum{0};
}
