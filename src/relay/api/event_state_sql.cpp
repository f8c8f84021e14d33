// What has become of one event of the log for one lane, for the queries that show events, and for all who must know
// whether an event is settled. The lanes' own positions say so.
#include "pg/extension.hpp"
#include "pg/guard.hpp"
#include "pg/query.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/store/relay_view.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/xid8.h"
}

OUTBOX_SQL_FUNCTION(outbox_find_relay)
OUTBOX_SQL_FUNCTION(outbox_state_of)
OUTBOX_SQL_FUNCTION(outbox_claimed_at)
OUTBOX_SQL_FUNCTION(outbox_claim_count)
OUTBOX_SQL_FUNCTION(outbox_processed_at)

namespace outbox::relay {

namespace {

// The arguments of the functions about one event of a lane.
struct Asked {
    int relay_id;
    int lane;
    log::EventId id;
    std::uint64_t xid;
};

Asked arguments_of(FunctionCallInfo fcinfo)
{
    pg::require_preload();
    return {PG_GETARG_INT32(0),
            PG_GETARG_INT16(1),
            {PG_GETARG_INT64(2)},
            U64FromFullTransactionId(PG_GETARG_FULLTRANSACTIONID(3))};
}

// Null: the event is none of the relay's.
const char *state_of(RelayView &view, const Asked &asked)
{
    if (view.began_behind(asked.id, asked.xid))
        return nullptr;
    if (view.has_settled(asked.lane, asked.id, asked.xid))
        return "processed";
    return view.claim_of(asked.lane, asked.id, asked.xid) ? "claimed" : "unclaimed";
}

// A claim of an event that is not settled.
std::optional<RecentReads::Claim> claim_of(FunctionCallInfo fcinfo)
{
    const Asked asked = arguments_of(fcinfo);
    return pg::entry([&]() -> std::optional<RecentReads::Claim> {
        RelayView &view = view_of(fcinfo, asked.relay_id);
        if (view.has_settled(asked.lane, asked.id, asked.xid))
            return std::nullopt;
        return view.claim_of(asked.lane, asked.id, asked.xid);
    });
}

} // namespace

} // namespace outbox::relay

Datum outbox_find_relay(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    PG_RETURN_INT32(pg::entry([&] { return relay::find_relay(pg::text_argument(fcinfo, 0)); }));
}

Datum outbox_state_of(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    const relay::Asked asked = relay::arguments_of(fcinfo);
    const char *state = pg::entry([&] { return relay::state_of(relay::view_of(fcinfo, asked.relay_id), asked); });
    if (state == nullptr)
        PG_RETURN_NULL();
    PG_RETURN_TEXT_P(cstring_to_text(state));
}

Datum outbox_claimed_at(PG_FUNCTION_ARGS)
{
    const auto claim = outbox::relay::claim_of(fcinfo);
    if (!claim)
        PG_RETURN_NULL();
    PG_RETURN_TIMESTAMPTZ(claim->since);
}

Datum outbox_claim_count(PG_FUNCTION_ARGS)
{
    const auto claim = outbox::relay::claim_of(fcinfo);
    if (!claim)
        PG_RETURN_NULL();
    PG_RETURN_INT32(claim->times);
}

Datum outbox_processed_at(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    const relay::Asked asked = relay::arguments_of(fcinfo);
    const auto settled =
        pg::entry([&] { return relay::view_of(fcinfo, asked.relay_id).settled_at(asked.lane, asked.id, asked.xid); });
    if (!settled)
        PG_RETURN_NULL();
    PG_RETURN_TIMESTAMPTZ(*settled);
}
