// The SQL functions that show workers to outbox.problems(), and wake them.
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/query.hpp"
#include "stats/lane_stats.hpp"
#include "supervisor/worker_starter.hpp"
#include "worker/commit_actions.hpp"
#include "worker/turns.hpp"

extern "C" {
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_workers)
OUTBOX_SQL_FUNCTION(outbox_lanes_without_transform)
OUTBOX_SQL_FUNCTION(outbox_sender_failures)
OUTBOX_SQL_FUNCTION(outbox_wake_workers)
OUTBOX_SQL_FUNCTION(outbox_announce_change)

namespace outbox::supervisor {

using relay::LaneKind;
using relay::WorkerKind;
using relay::WorkerSlot;

namespace {

pg::Row row_of_worker(const WorkerSlot &entry, int processes)
{
    const bool is_lane = entry.key.kind == WorkerKind::lane;
    pg::Value waited;
    if (const auto since = entry.turn.waiting_since; since && !entry.occupies_process())
        waited = std::to_string((relay::Clock::now() - *since) / std::chrono::milliseconds(1)) + " ms";
    return {kind_name(entry),
            is_lane ? pg::Value(entry.name) : std::nullopt,
            is_lane && entry.lane_kind == LaneKind::relay ? pg::Value(std::to_string(entry.key.shard)) : std::nullopt,
            entry.pid == 0 && entry.failures > 0 ? "true" : "false",
            waited,
            std::to_string(processes)};
}

std::vector<pg::Row> list_workers()
{
    const int overhead = worker::processes_for(0);
    std::vector<pg::Row> rows;
    const relay::RegistryLock lock;
    const int processes = overhead + std::max(worker::workers_needed_except(InvalidOid), 1);
    relay::for_each_worker(MyDatabaseId, [&](const WorkerSlot &entry, int) {
        if (entry.enabled)
            rows.push_back(row_of_worker(entry, processes));
    });
    return rows;
}

std::vector<pg::Row> list_lanes_without_transform()
{
    std::vector<pg::Row> rows;
    const relay::RegistryLock lock;
    relay::for_each_slot(WorkerKind::lane, MyDatabaseId, [&](const WorkerSlot &entry, int) {
        if (entry.lacks_transform)
            rows.push_back({entry.name, std::to_string(entry.key.shard)});
    });
    return rows;
}

// A lane that has no worker at the moment keeps its counts, so this reads the statistics instead of the registry.
std::vector<pg::Row> list_sender_failures()
{
    std::vector<pg::Row> rows;
    for (int slot = 0; slot < stats::lane_stats_capacity(); ++slot) {
        if (stats::database_of(slot) != MyDatabaseId)
            continue;
        stats::LaneStats lane;
        stats::read_entry(slot, &lane);
        if (const stats::SenderFailures &failures = lane.sender_failures;
            failures.count > 0 && lane.database == MyDatabaseId)
            rows.push_back({std::to_string(lane.relay_id), std::to_string(lane.lane), std::to_string(failures.count),
                            timestamptz_to_str(failures.last_at), failures.last_cause});
    }
    return rows;
}

// Server regime.
Datum return_rows(FunctionCallInfo fcinfo, std::vector<pg::Row> (*list)())
{
    pg::require_preload();
    pg::compat::init_materialized_srf(fcinfo);
    pg::entry([&] {
        for (const pg::Row &row : list())
            pg::store_row(fcinfo, row);
    });
    PG_RETURN_VOID();
}

} // namespace

} // namespace outbox::supervisor

Datum outbox_workers(PG_FUNCTION_ARGS)
{
    return outbox::supervisor::return_rows(fcinfo, outbox::supervisor::list_workers);
}

Datum outbox_lanes_without_transform(PG_FUNCTION_ARGS)
{
    return outbox::supervisor::return_rows(fcinfo, outbox::supervisor::list_lanes_without_transform);
}

Datum outbox_sender_failures(PG_FUNCTION_ARGS)
{
    return outbox::supervisor::return_rows(fcinfo, outbox::supervisor::list_sender_failures);
}

Datum outbox_wake_workers(PG_FUNCTION_ARGS)
{
    outbox::pg::require_preload();
    outbox::relay::wake_webhooks_and_jobs_at_commit();
    PG_RETURN_VOID();
}

Datum outbox_announce_change(PG_FUNCTION_ARGS)
{
    outbox::pg::require_preload();
    outbox::relay::announce_relay_change_at_commit();
    PG_RETURN_VOID();
}
