#include "capture/adopt/adopted_row.hpp"

#include "capture/event/statement_tags.hpp"
#include "capture/queue/open_writes.hpp"
#include "capture/write/emit.hpp"
#include "capture/write/restored_rows.hpp"
#include "capture/write/schedule.hpp"
#include "log/log_owner.hpp"
#include "pg/compat.hpp"
#include "stats/capture_counts.hpp"

extern "C" {
#include "access/tableam.h"
#include "commands/trigger.h"
#include "replication/logicalworker.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_adopted_row)

namespace outbox::capture {

namespace {

// Each statement has an FmgrInfo for each partition, which keeps the compiled columns. They are the partition's own,
// because locking its parent now could deadlock with a migration.
HeapTuple complete_row(const RowReader &reader, const TriggerData &call, FmgrInfo *function)
{
    if (likely(!reader.has_virtual_columns()))
        return call.tg_trigtuple;
    if (function->fn_extra == nullptr) {
        MemoryContext caller = MemoryContextSwitchTo(function->fn_mcxt);
        function->fn_extra = new (palloc(sizeof(VirtualColumns)))
            VirtualColumns(reader.virtual_columns(call.tg_relation, RelationGetRelid(call.tg_relation)));
        MemoryContextSwitchTo(caller);
    }
    return static_cast<VirtualColumns *>(function->fn_extra)->tuple_of(call.tg_trigslot);
}

// Whether nothing would notice a row between its insert and its delete. A subscription has no RETURNING, and an
// unlogged table is in no publication. No constraint or other trigger may reject or change the row, and our second
// trigger must be due.
bool is_unobserved(const TriggerData &call)
{
    Relation table = call.tg_relation;
    const bool is_replicated = IsLogicalWorker() && open_writes.innermost == nullptr; // not by a trigger's INSERT
    if (!is_replicated || RelationIsPermanent(table) || table->rd_rel->relispartition || table->rd_rel->relhasindex ||
        RelationGetDescr(table)->constr != nullptr || table->trigdesc->numtriggers != 2)
        return false;
    const Trigger &after = table->trigdesc->triggers[0]; // they are sorted by name
    return strcmp(after.tgname, adopt_trigger_name) == 0 && after.tgfoid == call.tg_trigger->tgfoid &&
           after.tgenabled == call.tg_trigger->tgenabled;
}

HeapTuple on_insert(const TriggerData &call, FmgrInfo *function)
{
    if (is_restored_row(call))
        return call.tg_trigtuple;
    TupleDesc columns = RelationGetDescr(call.tg_relation);
    const RowReader reader = RowReader::of_trigger(*call.tg_trigger, call.tg_relation);
    const bool is_stored = TRIGGER_FIRED_AFTER(call.tg_event);
    if (!is_stored && (reader.keeps_rows() || !is_unobserved(call)))
        return reader.marked(call.tg_trigtuple, columns,
                             reader.has(ColumnMap::status) ? ColumnMap::of_trigger(*call.tg_trigger).processed_status
                                                           : nullptr);
    emit_row(reader, complete_row(reader, call, function), columns, RelationGetRelid(call.tg_relation),
             RowOrigin::statement);
    // Skipping a client's insert instead would break RETURNING and row counts, on which ORMs rely.
    if (is_stored && !reader.keeps_rows()) {
        CommandCounterIncrement();
        // It fails if another trigger has changed the row.
        (void)pg::compat::delete_row(call.tg_relation, &call.tg_trigtuple->t_self, SnapshotSelf, true);
    }
    return nullptr;
}

} // namespace

void emit_row(const RowReader &reader, HeapTuple row, TupleDesc columns, Oid table, RowOrigin origin)
{
    log::NewEvent event = reader.event_of(row, columns);
    if (origin == RowOrigin::statement)
        add_tagged_initiator(&event);
    const std::optional<TimestampTz> deliver_at = reader.time_of(ColumnMap::deliver_at, row, columns);
    if (deliver_at && *deliver_at > GetCurrentTimestamp()) {
        const log::CallerIdentity caller = log::become_log_owner();
        (void)emit_or_schedule(event, *deliver_at, GetUserNameFromId(caller.user, false));
        log::become_caller(caller);
    } else {
        (void)emit_event(event, reader.deduplicates() ? GivenId::record : GivenId::trust);
    }
    stats::count_capture(table, stats::CaptureCount::events);
}

} // namespace outbox::capture

using namespace outbox;

Datum outbox_adopted_row(PG_FUNCTION_ARGS)
{
    const auto *call = reinterpret_cast<const TriggerData *>(fcinfo->context);
    if (!CALLED_AS_TRIGGER(fcinfo) || !TRIGGER_FIRED_FOR_ROW(call->tg_event) ||
        !TRIGGER_FIRED_BY_INSERT(call->tg_event) || call->tg_relation->rd_rel->relkind != RELKIND_RELATION)
        ereport(ERROR, errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
                errmsg("function outbox.adopted_row() can only be a table's row trigger on INSERT"),
                errhint("Use outbox.adopt()."));
    return PointerGetDatum(capture::on_insert(*call, fcinfo->flinfo));
}
