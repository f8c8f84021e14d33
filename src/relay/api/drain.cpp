// outbox.drain_destination(): waits until a relay or webhook has settled what was committed before the call.
// A procedure, for only that may end the caller's transaction: a snapshot held for minutes would keep vacuum from its
// work, and a transaction that repeats its reads would never see the lanes' progress.
#include "log/as_owner.hpp"
#include "log/citus_nodes.hpp"
#include "pg/extension.hpp"
#include "pg/typed_query.hpp"
#include "worker/registry.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "executor/spi.h"
#include "nodes/parsenodes.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_drain_destination)

namespace outbox::relay {

namespace {

constexpr long first_wait = 10; // milliseconds, doubling
constexpr long longest_wait = 500;

// A lane that has yielded may otherwise rest until its next attempt.
void request_lanes(const std::string &relay)
{
    for_each_slot(WorkerKind::lane, MyDatabaseId, [&](WorkerSlot &entry, int) {
        if (entry.lane_kind == LaneKind::relay && entry.name == relay)
            request_worker(entry);
    });
}

// False: the deadline has passed first.
bool wait_until(const std::function<bool()> &is_done, const std::string &relay, TimestampTz deadline)
{
    for (long wait = first_wait; !is_done(); wait = std::min(2 * wait, longest_wait)) {
        if (GetCurrentTimestamp() >= deadline)
            return false;
        if (wait == first_wait)
            request_lanes(relay);
        pg::call([&] {
            SPI_commit(); // and with it ends the snapshot
            MemoryContextReset(CurrentMemoryContext);
        });
        wait_for_latch(wait, Wait::drain);
        pg::call([] { CHECK_FOR_INTERRUPTS(); });
    }
    return true;
}

// A procedure that commits cannot be SECURITY DEFINER, so each query becomes the owner.
std::string value_as_owner(const std::string &query, const std::vector<pg::Value> &arguments)
{
    pg::Value value;
    log::as_owner([&] { value = pg::query(query, arguments).front().front(); });
    return value.value_or("");
}

// The relay of a webhook also has the events of all other webhooks, so these counts would mislead there.
std::string pending_types(const std::string &relay, const std::string &snapshot)
{
    return value_as_owner("SELECT ': ' || string_agg(format('%s (%s)', event_type, events), ', ')"
                          "  FROM outbox.unsettled($1, $2::pg_snapshot)",
                          {relay, snapshot});
}

// An event of a webhook first waits for the lane. Once that has passed it, it is queued or deferred.
void drain_destination(const std::string &kind, const std::string &name, TimestampTz deadline)
{
    const std::string relay = value_as_owner("SELECT outbox.relay_to_drain($1, $2)", {kind, name});
    const std::string snapshot = *pg::query("SELECT pg_catalog.pg_current_snapshot()").front().front();
    const auto lane_has_passed = [&] {
        return value_as_owner("SELECT EXISTS (SELECT FROM outbox.unsettled($1, $2::pg_snapshot, 1))",
                              {relay, snapshot}) == "f";
    };
    bool is_drained = wait_until(lane_has_passed, relay, deadline);
    if (is_drained && kind == "webhook") {
        const std::string queued_by = value_as_owner("SELECT to_json(clock_timestamp()) #>> '{}'", {});
        const auto has_delivered = [&] {
            return value_as_owner("SELECT bool_or(outbox.has_pending_since(webhook_id, $2::timestamptz)) FROM "
                                  "outbox.webhook WHERE name = $1",
                                  {name, queued_by}) != "t";
        };
        is_drained = wait_until(has_delivered, relay, deadline);
    }
    if (!is_drained)
        throw pg::Error(kind + " \"" + name + "\" still has pending events that were committed before the call" +
                            (kind == "relay" ? pending_types(relay, snapshot) : ""),
                        ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "outbox.destinations shows its state and backlog.");
}

// Repeats the call on all Citus workers at once, for the time that is left. As for outbox.health(), the owner connects.
void drain_workers(const std::string &kind, const std::string &name, TimestampTz deadline)
{
    if (!log::is_called_for_cluster())
        return;
    const std::string timeout =
        std::to_string(TimestampDifferenceMilliseconds(GetCurrentTimestamp(), deadline)) + " ms";
    log::as_owner([&] {
        const auto failures = pg::select_value<pg::Value>(R"sql(
            SELECT string_agg(format('node %s:%s: %s', nodename, nodeport, result), '; ' ORDER BY nodename, nodeport)
              FROM run_command_on_workers(format('CALL outbox.drain_destination(%L, %L, %L)', $1, $2, $3))
             WHERE NOT success)sql",
                                                          {kind, name, timeout});
        if (failures)
            throw pg::Error("could not drain " + *failures, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                            "outbox.health() shows the problems of all Citus nodes.");
    });
}

TimestampTz deadline_after(Datum timeout)
{
    return DatumGetTimestampTz(
        DirectFunctionCall2(timestamptz_pl_interval, TimestampTzGetDatum(GetCurrentTimestamp()), timeout));
}

// The memory is that of one look; what SPI has given us holds more than that.
void connect_for_commits()
{
    SPI_connect_ext(SPI_OPT_NONATOMIC);
    MemoryContextSwitchTo(AllocSetContextCreate(CurrentMemoryContext, "outbox drain", ALLOCSET_DEFAULT_SIZES));
}

void require_no_transaction(FunctionCallInfo fcinfo)
{
    if (fcinfo->context == nullptr || !IsA(fcinfo->context, CallContext) ||
        castNode(CallContext, fcinfo->context)->atomic)
        ereport(ERROR, errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
                errmsg("outbox.drain_destination cannot run inside a transaction block or a function"),
                errdetail("The procedure commits repeatedly to avoid holding a snapshot while it waits."),
                errhint("Commit first, then run CALL as a separate statement."));
}

} // namespace

} // namespace outbox::relay

Datum outbox_drain_destination(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"kind", "name", "timeout"});
    relay::require_no_transaction(fcinfo);
    const TimestampTz deadline = relay::deadline_after(PG_GETARG_DATUM(2));
    const char *kind = text_to_cstring(PG_GETARG_TEXT_PP(0));
    const char *name = text_to_cstring(PG_GETARG_TEXT_PP(1));
    relay::connect_for_commits();
    pg::entry([&] {
        relay::drain_destination(kind, name, deadline);
        relay::drain_workers(kind, name, deadline);
    });
    SPI_finish();
    PG_RETURN_VOID();
}
