// Triggers that keep the schema's tables to this installation's own rows.
//
// A row of outbox.event with a transaction id that is not ours would be read again for ever, or never. So a
// BEFORE ROW trigger refuses every write (append fires no triggers), another one every TRUNCATE, and on every table of
// the schema another one, ENABLE REPLICA, drops what logical replication applies: a publication FOR ALL TABLES must
// neither stop nor mix two installations. With the role `replica` alone, a restore may write what a dump carries.
#include "log/foreign_rows.hpp"

#include "pg/compat.hpp"

extern "C" {
#include "commands/trigger.h"
#include "utils/rel.h"
}

OUTBOX_SQL_FUNCTION(outbox_refuse_foreign_row)

namespace {

const TriggerData *trigger_data(FunctionCallInfo fcinfo, const char *function)
{
    const auto *data = reinterpret_cast<const TriggerData *>(fcinfo->context);
    if (!CALLED_AS_TRIGGER(fcinfo) || !TRIGGER_FIRED_BEFORE(data->tg_event) || !TRIGGER_FIRED_FOR_ROW(data->tg_event))
        ereport(ERROR, errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
                errmsg("function outbox.%s() can only be a BEFORE ROW trigger", function),
                errdetail("CREATE EXTENSION makes the triggers that call it."),
                errhint("Do not call it or use it in your own triggers."));
    return data;
}

} // namespace

Datum outbox_refuse_foreign_row(PG_FUNCTION_ARGS)
{
    const auto *data = reinterpret_cast<const TriggerData *>(fcinfo->context);
    if (CALLED_AS_TRIGGER(fcinfo) && TRIGGER_FIRED_BY_TRUNCATE(data->tg_event))
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("table \"%s\" cannot be truncated", RelationGetRelationName(data->tg_relation)),
                errdetail("It may hold events that no relay has sent yet."),
                errhint("Exclude schema outbox from tools that empty every table."));
    data = trigger_data(fcinfo, "refuse_foreign_row");
    ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
            errmsg("table \"%s\" can only be changed by outbox_relay", RelationGetRelationName(data->tg_relation)),
            errdetail("Relays track their position by transaction ID, which manual changes would invalidate."),
            errhint("Use outbox.emit() to write an event."));
    PG_RETURN_NULL();
}

Datum outbox::log::skip_replicated_row(FunctionCallInfo fcinfo)
{
    const TriggerData *data = trigger_data(fcinfo, "skip_replicated_row");
    const bool carried_by_dumps = data->tg_trigger->tgnargs > 0;
    // pg_restore --disable-triggers leaves it as one that fires in every session.
    if (SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA &&
        (!carried_by_dumps || outbox::pg::compat::replication_origin().is_set))
        return Datum{0};
    return PointerGetDatum(TRIGGER_FIRED_BY_UPDATE(data->tg_event) ? data->tg_newtuple : data->tg_trigtuple);
}
