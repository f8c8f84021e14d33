#include "capture/adopt/adopted_row.hpp"

#include "capture/write/emit.hpp"
#include "capture/write/schedule.hpp"
#include "log/log_owner.hpp"
#include "stats/capture_counts.hpp"

extern "C" {
#include "access/tableam.h"
#include "commands/trigger.h"
#include "utils/snapmgr.h"
}

OUTBOX_SQL_FUNCTION(outbox_adopted_row)

namespace outbox::capture {

namespace {

HeapTuple on_insert(const TriggerData &call)
{
    TupleDesc columns = RelationGetDescr(call.tg_relation);
    const ColumnMap map = ColumnMap::of_trigger(*call.tg_trigger);
    map.check(columns);
    if (TRIGGER_FIRED_BEFORE(call.tg_event))
        return map.marked(call.tg_trigtuple, columns);
    emit_row(map, call.tg_trigtuple, columns, RelationGetRelid(call.tg_relation));
    // Skipping the insert instead would break RETURNING and row counts, on which ORMs rely.
    if (!map.keep_rows) {
        TM_FailureData ignored; // another trigger has changed the row
        CommandCounterIncrement();
        (void)table_tuple_delete(call.tg_relation, &call.tg_trigtuple->t_self, GetCurrentCommandId(true), SnapshotSelf,
                                 InvalidSnapshot, true, &ignored, false);
    }
    return nullptr;
}

} // namespace

void emit_row(const ColumnMap &map, HeapTuple row, TupleDesc columns, Oid table)
{
    const log::NewEvent event = map.event_of(row, columns);
    const log::CallerIdentity caller = log::become_log_owner();
    if (const std::optional<TimestampTz> deliver_at = map.time_of(ColumnMap::deliver_at, row, columns))
        (void)emit_or_schedule(event, *deliver_at, GetUserNameFromId(caller.user, false));
    else
        (void)emit_event(event);
    log::become_caller(caller);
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
    return PointerGetDatum(capture::on_insert(*call));
}
