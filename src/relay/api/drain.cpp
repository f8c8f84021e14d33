// outbox.drain(): waits until a relay has settled what was committed before the call. A procedure, for only that may
// end the caller's transaction: a snapshot held for minutes would keep vacuum from its work, and a transaction that
// repeats its reads would never see the lanes' progress.
#include "pg/extension.hpp"
#include "pg/query.hpp"
#include "worker/registry.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "executor/spi.h"
#include "nodes/parsenodes.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_drain)

namespace outbox::relay {

namespace {

constexpr long first_wait = 10; // milliseconds, doubling
constexpr long longest_wait = 500;

struct Left {
    std::int64_t events;
    const char *types; // palloc'd
};

// The search path is the caller's: every name in a statement is qualified, and no operator is used.
bool is_settled(const std::string &relay, const std::string &snapshot)
{
    return pg::query("SELECT FROM outbox.unsettled($1, $2::pg_catalog.pg_snapshot, 1)", {relay, snapshot}).empty();
}

Left describe_left(const std::string &relay, const std::string &snapshot)
{
    std::int64_t events = 0;
    std::string types;
    for (const pg::Row &row :
         pg::query("SELECT * FROM outbox.unsettled($1, $2::pg_catalog.pg_snapshot)", {relay, snapshot})) {
        events += std::stoll(*row[1]);
        types.append(types.empty() ? "" : ", ").append(*row[0] + " (" + *row[1] + ")");
    }
    return pg::call([&] { return Left{events, pstrdup(types.c_str())}; });
}

// A lane that has yielded may otherwise rest until its next attempt.
void request_lanes(const std::string &relay)
{
    for_each_slot(WorkerKind::lane, MyDatabaseId, [&](WorkerSlot &entry, int) {
        if (entry.lane_kind == LaneKind::relay && entry.name == relay)
            request_worker(entry);
    });
}

Left wait_until_settled(const std::string &relay, TimestampTz deadline)
{
    const std::string snapshot = *pg::query("SELECT pg_catalog.pg_current_snapshot()").front().front();
    for (long wait = first_wait; !is_settled(relay, snapshot); wait = std::min(2 * wait, longest_wait)) {
        if (GetCurrentTimestamp() >= deadline)
            return describe_left(relay, snapshot);
        if (wait == first_wait)
            request_lanes(relay);
        pg::call([&] {
            SPI_commit(); // and with it ends the snapshot
            MemoryContextReset(CurrentMemoryContext);
        });
        wait_for_latch(wait, Wait::drain);
        pg::call([] { CHECK_FOR_INTERRUPTS(); });
    }
    return {};
}

void require_no_transaction(FunctionCallInfo fcinfo)
{
    if (fcinfo->context == nullptr || !IsA(fcinfo->context, CallContext) ||
        castNode(CallContext, fcinfo->context)->atomic)
        ereport(ERROR, errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
                errmsg("outbox.drain cannot run inside a transaction block or a function"),
                errdetail("The procedure commits repeatedly to avoid holding a snapshot while it waits."),
                errhint("Commit first, then run CALL as a separate statement."));
}

} // namespace

} // namespace outbox::relay

Datum outbox_drain(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay", "timeout"});
    relay::require_no_transaction(fcinfo);
    const TimestampTz deadline = DatumGetTimestampTz(
        DirectFunctionCall2(timestamptz_pl_interval, TimestampTzGetDatum(GetCurrentTimestamp()), PG_GETARG_DATUM(1)));
    char *relay = text_to_cstring(PG_GETARG_TEXT_PP(0));
    SPI_connect_ext(SPI_OPT_NONATOMIC);
    // Of one look; what SPI has given us holds more than that.
    MemoryContextSwitchTo(AllocSetContextCreate(CurrentMemoryContext, "outbox drain", ALLOCSET_DEFAULT_SIZES));
    const relay::Left left = pg::entry([&] { return relay::wait_until_settled(relay, deadline); });
    if (left.events > 0)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("relay \"%s\" has yet to settle %lld events that were committed before the call", relay,
                       static_cast<long long>(left.events)),
                errdetail("Pending event types: %s.", left.types), errhint("Check the lane states in outbox.stats()."));
    SPI_finish();
    PG_RETURN_VOID();
}
