// SQL functions that change relays or ask something of their workers.
#include "log/as_owner.hpp"
#include "pg/extension.hpp"
#include "worker/commit_actions.hpp"
#include "worker/registry.hpp"
#include "relay/api/relay_change.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/store/worker_demand.hpp"
#include "stats/capture_stats.hpp"
#include "stats/lane_stats.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_start_keeper)
OUTBOX_SQL_FUNCTION(outbox_create_relay)
OUTBOX_SQL_FUNCTION(outbox_alter_relay)
OUTBOX_SQL_FUNCTION(outbox_drop_relay)
OUTBOX_SQL_FUNCTION(outbox_pause_relay)
OUTBOX_SQL_FUNCTION(outbox_resume_relay)
OUTBOX_SQL_FUNCTION(outbox_reclaim)
OUTBOX_SQL_FUNCTION(outbox_reset_stats)

namespace outbox::relay {

namespace {

// Lanes of this database (of the relay; 0: of all) with a claim taken before `limit` give up their claims.
std::int64_t reclaim(int relay_id, TimestampTz limit)
{
    std::int64_t events = 0;
    for_each_slot(WorkerKind::lane, MyDatabaseId, [&](WorkerSlot &entry, int slot) {
        stats::LaneStats stats;
        stats::read_entry(slot, &stats);
        if ((relay_id != 0 && entry.key.id != relay_id) || stats.claimed == 0 || stats.oldest_claim > limit)
            return;
        events += stats.claimed;
        ++entry.reclaim_requests;
    });
    if (events > 0)
        announce_relay_change(); // wakes them
    return events;
}

} // namespace

} // namespace outbox::relay

Datum outbox_start_keeper(PG_FUNCTION_ARGS)
{
    outbox::pg::require_preload();
    outbox::relay::request_keeper_at_commit();
    outbox::pg::entry([] { outbox::relay::warn_if_slots_are_short(outbox::relay::workers_of_new_database); });
    PG_RETURN_VOID();
}

Datum outbox_create_relay(PG_FUNCTION_ARGS)
{
    const Datum options = outbox::relay::change_options(fcinfo, outbox::relay::create_relay);
    outbox::pg::entry([] { outbox::relay::warn_if_slots_are_short(); });
    return options;
}

Datum outbox_alter_relay(PG_FUNCTION_ARGS)
{
    return outbox::relay::change_options(fcinfo, outbox::relay::alter_relay);
}

Datum outbox_drop_relay(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"name"});
    pg::require_new_snapshots("outbox.drop_relay", "Events parked after the transaction's snapshot would be lost.");
    pg::entry([&] { relay::drop_relay(pg::text_argument(fcinfo, 0)); });
    PG_RETURN_VOID();
}

Datum outbox_pause_relay(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"name"});
    pg::entry([&] {
        relay::pause_relay(pg::text_argument(fcinfo, 0), PG_ARGISNULL(1) ? pg::Value{} : pg::text_argument(fcinfo, 1));
    });
    PG_RETURN_VOID();
}

Datum outbox_resume_relay(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"name"});
    pg::entry([&] { relay::resume_relay(pg::text_argument(fcinfo, 0)); });
    PG_RETURN_VOID();
}

Datum outbox_reclaim(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    if (PG_ARGISNULL(0))
        ereport(ERROR, errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("older_than must not be null"),
                errhint("Use interval '0' to release all claims."));
    const TimestampTz limit = DatumGetTimestampTz(
        DirectFunctionCall2(timestamptz_mi_interval, TimestampTzGetDatum(GetCurrentTimestamp()), PG_GETARG_DATUM(0)));
    const std::int64_t events = pg::entry([&] {
        int relay_id = 0;
        if (!PG_ARGISNULL(1))
            log::as_owner([&] { relay_id = relay::find_relay(pg::text_argument(fcinfo, 1)); });
        return relay::reclaim(relay_id, limit);
    });
    PG_RETURN_INT64(events);
}

Datum outbox_reset_stats(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    const int relay_id = pg::entry([&] {
        const int chosen = PG_ARGISNULL(0) ? 0 : relay::lock_relay(pg::text_argument(fcinfo, 0));
        pg::query("UPDATE outbox.relay SET discarded = 0 WHERE discarded <> 0 AND $1::integer IN (0, relay_id)",
                  {std::to_string(chosen)});
        return chosen;
    });
    stats::reset_entries(MyDatabaseId, relay_id);
    if (relay_id == 0)
        stats::reset_capture_stats(MyDatabaseId);
    PG_RETURN_VOID();
}
