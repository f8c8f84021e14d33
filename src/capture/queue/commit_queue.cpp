#include "capture/queue/commit_queue.hpp"

#include "capture/event/key_lock.hpp"
#include "capture/queue/change_queue.hpp"
#include "capture/queue/open_writes.hpp"
#include "capture/queue/merged_events.hpp"
#include "capture/queue/pending_writer.hpp"
#include "capture/queue/replicated_truncate.hpp"
#include "pg/before_commit.hpp"
#include "pg/extension.hpp"
#include "pg/read_only.hpp"

extern "C" {
#include "access/xact.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

struct Queue {
    Spool events;
    ChangeQueue changes;
    HeldEvents held;
    std::int64_t last_position = 0;
    KeySet keys; // may include keys of events that were rolled back
    SubTransactionId flushing_in = InvalidSubTransactionId;

    std::array<Spool *, 5> spools()
    {
        return {&events, &changes.fresh, &changes.postponed, &held.in_place, &held.moved};
    }

    bool has_work() const { return events.count() > 0 || changes.has_work(); }
    // Whether a new event must follow others that have not reached `held` yet.
    bool is_in_use() const { return events.count() > 0 || !changes.empty() || flushing_in != InvalidSubTransactionId; }
};

Queue queue;

std::int64_t flush(bool including_held);

void flush_at_commit()
{
    (void)flush(true);
}

void on_transaction(XactEvent event, void *)
{
    if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE) {
        flush_at_commit(); // there are some only if another extension's callback has written
        for (Spool *spool : queue.spools())
            spool->close();
    }
    queue = {};
}

void on_subtransaction(SubXactEvent event, SubTransactionId id, SubTransactionId parent, void *)
{
    if (event == SUBXACT_EVENT_COMMIT_SUB) {
        for (Spool *spool : queue.spools())
            spool->commit_subtransaction(id, parent);
    } else if (event == SUBXACT_EVENT_ABORT_SUB) {
        for (Spool *spool : queue.spools())
            spool->abort_subtransaction(id);
        if (queue.flushing_in == id)
            queue.flushing_in = InvalidSubTransactionId;
    }
}

// Writes the events that are pending now. User code that runs meanwhile may queue more.
std::int64_t write_round()
{
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "outbox pending events", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    CommandCounterIncrement();
    // Taking the changes compiles the rules whose plans are outdated, and a transaction callback has no snapshot. The
    // events get a later one.
    PushActiveSnapshot(GetTransactionSnapshot());
    RecordSort changes = queue.changes.take();
    PopActiveSnapshot();
    queue.keys.lock();
    PushActiveSnapshot(GetTransactionSnapshot());
    SortedEvents merged = merge_changes(&changes);
    const std::int64_t written = write_pending(&queue.events, &merged, &queue.held);
    PopActiveSnapshot();
    CommandCounterIncrement();
    MemoryContextSwitchTo(caller);
    MemoryContextDelete(memory);
    return written;
}

std::int64_t release_round()
{
    PushActiveSnapshot(GetTransactionSnapshot());
    const std::int64_t written = queue.held.release();
    PopActiveSnapshot();
    CommandCounterIncrement();
    return written;
}

std::int64_t flush(bool including_held)
{
    if (queue.flushing_in != InvalidSubTransactionId)
        ereport(ERROR, errcode(ERRCODE_OBJECT_IN_USE), errmsg("pending events are already being written"),
                errhint("Do not run DDL or outbox.flush() in a function that a rule calls."));
    constexpr int round_limit = 100;
    std::int64_t written = 0;
    queue.flushing_in = GetCurrentSubTransactionId();
    for (int round = 0; queue.has_work() || (including_held && !queue.held.empty()); round++) {
        if (round == round_limit)
            ereport(ERROR, errcode(ERRCODE_STATEMENT_TOO_COMPLEX),
                    errmsg("events caused by rules are nested more than %d levels deep", round_limit),
                    errhint("Do not change tracked tables in a function that a rule calls."));
        pg::despite_read_only([&] { written += queue.has_work() ? write_round() : release_round(); });
    }
    queue.flushing_in = InvalidSubTransactionId;
    return written;
}

void register_callbacks()
{
    static bool registered = false;
    if (std::exchange(registered, true))
        return;
    RegisterXactCallback(on_transaction, nullptr);
    RegisterSubXactCallback(on_subtransaction, nullptr);
}

void schedule_flush()
{
    register_callbacks();
    if (queue.flushing_in == InvalidSubTransactionId)
        pg::before_commit(flush_at_commit);
}

template <typename T>
void push(Spool *spool, T *item, void (*encode)(StringInfo, const T &))
{
    watch_replicated_truncates();
    schedule_flush();
    item->position = ++queue.last_position;
    StringInfoData record;
    initStringInfo(&record);
    encode(&record, *item);
    spool->push(record.data, record.len);
    pfree(record.data);
}

} // namespace

bool has_pending_changes()
{
    return !queue.changes.empty();
}

bool has_pending_events()
{
    return queue.is_in_use() || !queue.held.empty();
}

void queue_event(PendingEvent pending)
{
    const bool at_commit = pending.plan != nullptr && pending.plan->at_commit;
    if (!at_commit && !queue.is_in_use()) {
        schedule_flush();
        pending.position = ++queue.last_position;
        (void)queue.held.write(pending);
        return;
    }
    push(&queue.events, &pending, encode_event);
    if (at_commit)
        queue.keys.add(key_of(pending.event));
    flush_if_immediate();
}

void queue_change(const CapturePlan &plan, EntityChange change)
{
    change.table = plan.table;
    push(&queue.changes.fresh, &change, encode_change);
    if (plan.serialize)
        queue.keys.add(key_of(plan.entity_type, change.identity));
}

void flush_if_immediate()
{
    if (unlikely(writes_immediately))
        flush_unless_flushing();
}

void flush_unless_flushing()
{
    if (queue.flushing_in == InvalidSubTransactionId)
        (void)flush_pending_events();
}

std::int64_t flush_pending_events()
{
    return flush(!open_writes.any());
}

void release_held_events()
{
    if (unlikely(!queue.held.empty()) && !queue.is_in_use())
        (void)flush(true);
}

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_flush)

Datum outbox_flush(PG_FUNCTION_ARGS)
{
    outbox::pg::require_preload();
    PG_RETURN_INT64(outbox::capture::flush_pending_events());
}
