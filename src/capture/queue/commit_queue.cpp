#include "capture/queue/commit_queue.hpp"

#include "capture/event/key_lock.hpp"
#include "capture/queue/change_queue.hpp"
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
    std::int64_t last_position = 0;
    KeySet keys; // may include keys of events that were rolled back
    SubTransactionId flushing_in = InvalidSubTransactionId;

    std::array<Spool *, 3> spools() { return {&events, &changes.fresh, &changes.postponed}; }
};

Queue queue;

void flush_at_commit()
{
    (void)flush_pending_events();
}

void on_transaction(XactEvent event, void *)
{
    if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE) {
        (void)flush_pending_events(); // there are some only if another extension's callback has written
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
    MergedEvents merged;
    merged.build(&changes);
    const std::int64_t written = write_pending(&queue.events, &merged);
    PopActiveSnapshot();
    CommandCounterIncrement();
    MemoryContextSwitchTo(caller);
    MemoryContextDelete(memory);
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

template <typename T>
void push(Spool *spool, T *item, void (*encode)(StringInfo, const T &))
{
    register_callbacks();
    watch_replicated_truncates();
    if (queue.flushing_in == InvalidSubTransactionId)
        pg::before_commit(flush_at_commit);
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
    return queue.events.count() > 0 || has_pending_changes() || queue.flushing_in != InvalidSubTransactionId;
}

void queue_event(PendingEvent pending)
{
    push(&queue.events, &pending, encode_event);
    if (pending.plan != nullptr && pending.plan->at_commit)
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
    if (queue.flushing_in != InvalidSubTransactionId)
        ereport(ERROR, errcode(ERRCODE_OBJECT_IN_USE), errmsg("pending events are already being written"),
                errhint("Do not run DDL or outbox.flush() in a function that a rule calls."));
    constexpr int round_limit = 100;
    std::int64_t written = 0;
    queue.flushing_in = GetCurrentSubTransactionId();
    for (int round = 0; queue.events.count() > 0 || queue.changes.has_work(); round++) {
        if (round == round_limit)
            ereport(ERROR, errcode(ERRCODE_STATEMENT_TOO_COMPLEX),
                    errmsg("events caused by rules are nested more than %d levels deep", round_limit),
                    errhint("Do not change tracked tables in a function that a rule calls."));
        pg::despite_read_only([&] { written += write_round(); });
    }
    queue.flushing_in = InvalidSubTransactionId;
    return written;
}

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_flush)

Datum outbox_flush(PG_FUNCTION_ARGS)
{
    outbox::pg::require_preload();
    PG_RETURN_INT64(outbox::capture::flush_pending_events());
}
