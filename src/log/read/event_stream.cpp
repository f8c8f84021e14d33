#include "log/read/event_stream.hpp"

#include "pg/query.hpp"
#include "log/read/commit_lsn.hpp"
#include "log/commit_time.hpp"
#include "log/read/event_row.hpp"
#include "log/unix_time.hpp"

extern "C" {
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

namespace outbox::log {

namespace {

// The executor hands its rows to this.
struct Receiver {
    DestReceiver base; // first: the server casts
    StreamLimits limits;
    Show show;
    void *context;
    MemoryContext row_memory; // of one row
    StreamResult result;
    EventColumns columns; // of the rows
    std::size_t bytes;
    std::uint64_t last_xid;
    TimestampTz committed_at; // that one; 0: not known
};
static_assert(std::is_trivially_destructible_v<Receiver> && std::is_trivially_destructible_v<EventView>);

void note_transaction(Receiver *receiver, FullTransactionId xid)
{
    if (U64FromFullTransactionId(xid) == receiver->last_xid)
        return;
    receiver->last_xid = U64FromFullTransactionId(xid);
    receiver->result.flush_to = std::max(receiver->result.flush_to, commit_lsn(xid));
    receiver->committed_at = commit_time(xid);
}

bool receive(TupleTableSlot *slot, DestReceiver *self)
{
    auto *receiver = reinterpret_cast<Receiver *>(self);
    StreamResult *result = &receiver->result;
    const EventRow row(receiver->columns, slot);

    const std::size_t size = row.payload_size();
    if (receiver->bytes > 0 && receiver->bytes + size > receiver->limits.bytes) {
        result->limited = true;
        return false;
    }
    // A lane's position is the last id read: out of order, it would pass over events.
    const EventId id = row.id();
    if (result->shown > 0 && id <= result->last)
        elog(ERROR, "event " INT64_FORMAT " was read behind event " INT64_FORMAT, id.value, result->last.value);

    MemoryContextReset(receiver->row_memory);
    MemoryContext caller = MemoryContextSwitchTo(receiver->row_memory);
    EventView event = row.head();
    const bool is_wanted = receiver->limits.screen == nullptr || receiver->limits.screen(receiver->context, event);
    if (is_wanted) {
        note_transaction(receiver, row.xid());
        row.complete(event);
        event.committed_at =
            receiver->committed_at == 0 ? event.created_at : to_unix_microseconds(receiver->committed_at);
        receiver->bytes += size;
    }
    MemoryContextSwitchTo(caller);
    if (is_wanted && !receiver->show(receiver->context, event))
        return false;

    result->last = id;
    result->limited = ++result->shown >= receiver->limits.rows ||
                      (receiver->limits.is_enough != nullptr && *receiver->limits.is_enough);
    return !result->limited;
}

void start(DestReceiver *self, int, TupleDesc rows)
{
    reinterpret_cast<Receiver *>(self)->columns = EventColumns::of(rows);
}

Receiver make_receiver(const StreamLimits &limits, Show show, void *context)
{
    Receiver receiver{};
    receiver.base.receiveSlot = receive;
    receiver.base.rStartup = start;
    receiver.base.rShutdown = [](DestReceiver *) {};
    receiver.base.rDestroy = [](DestReceiver *) {};
    receiver.base.mydest = DestNone; // none of the server's own
    receiver.limits = limits;
    receiver.show = show;
    receiver.context = context;
    receiver.row_memory = AllocSetContextCreate(CurrentMemoryContext, "outbox event row", ALLOCSET_DEFAULT_SIZES);
    return receiver;
}

} // namespace

void lock_and_push_snapshot(SPIPlanPtr plan)
{
    ReleaseCachedPlan(SPI_plan_get_cached_plan(plan), CurrentResourceOwner); // the locks stay
    PushActiveSnapshot(GetTransactionSnapshot());
}

StreamResult stream_events(SPIPlanPtr plan, ParamListInfo parameters, const StreamLimits &limits, Show show,
                           void *context)
{
    Receiver receiver = make_receiver(limits, show, context);
    SPIExecuteOptions options{};
    options.params = parameters;
    options.read_only = true; // in the active snapshot
    options.dest = &receiver.base;
    const int code = SPI_execute_plan_extended(plan, &options);
    if (code < 0)
        elog(ERROR, "SPI_execute_plan_extended failed: %s", SPI_result_code_string(code));
    return receiver.result;
}

StreamResult run_event_query(EventQuery *query, ParamListInfo parameters, const StreamLimits &limits, Show show,
                             void *context)
{
    SPI_connect();
    if (query->plan == nullptr)
        query->plan = pg::kept_plan(query->sql, query->parameter_count, query->parameter_types);
    lock_and_push_snapshot(query->plan);
    const StreamResult result = stream_events(query->plan, parameters, limits, show, context);
    PopActiveSnapshot();
    SPI_finish();
    return result;
}

} // namespace outbox::log
