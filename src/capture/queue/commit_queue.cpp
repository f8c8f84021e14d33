#include "capture/queue/commit_queue.hpp"

#include "capture/event/failure.hpp"
#include "capture/event/key_lock.hpp"
#include "capture/event/new_event.hpp"
#include "capture/event/tenants.hpp"
#include "capture/plan/diff.hpp"
#include "capture/queue/change_queue.hpp"
#include "capture/queue/held_events.hpp"
#include "capture/queue/merged_events.hpp"
#include "capture/queue/open_writes.hpp"
#include "capture/queue/replicated_truncate.hpp"
#include "capture/queue/rule_scope.hpp"
#include "capture/queue/sorted_events.hpp"
#include "capture/queue/spool.hpp"
#include "pg/attempt.hpp"
#include "pg/before_commit.hpp"
#include "pg/extension.hpp"
#include "pg/read_only.hpp"

extern "C" {
#include "access/table.h"
#include "access/xact.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

// Completes pending events and passes them on to the log.

// With fewer events, the larger plans of a batch cost more than they save.
constexpr std::int64_t smallest_batch = 4;

void record_late_failure(const PendingEvent &pending, Relation table, const Change &change, const ErrorData &error)
{
    const TriggerDesc *triggers = CopyTriggerDesc(table->trigdesc);
    for (int i = 0; triggers != nullptr && i < triggers->numtriggers; i++)
        if (triggers->triggers[i].tgoid == pending.trigger) {
            const TriggerData call{.tg_relation = table, .tg_trigger = &triggers->triggers[i]};
            (void)record_failure(call, pending.plan, {.before = change.old_row, .after = change.new_row}, error);
            return warn_once(pending.plan->table, error);
        }
    elog(ERROR, "could not find trigger %u of a pending event", pending.trigger);
}

// Keeps the table open and the rule's context entered for consecutive events of one plan.
class Writer {
  public:
    Writer(bool batched, HeldEvents *held) : batched_(batched), held_(held)
    {
        row_memory_ = AllocSetContextCreate(memory_, "outbox pending event", ALLOCSET_DEFAULT_SIZES);
    }

    // Returns true if it wrote an event.
    bool write(const PendingEvent &pending)
    {
        CHECK_FOR_INTERRUPTS();
        MemoryContextReset(row_memory_);
        MemoryContext caller = MemoryContextSwitchTo(row_memory_);
        const bool written = append(pending);
        MemoryContextSwitchTo(caller);
        return written;
    }

    void end()
    {
        batch_.end();
        rule_.leave();
    }

  private:
    bool append(PendingEvent pending)
    {
        if (pending.plan != nullptr && pending.plan->at_commit)
            lock_key(key_of(pending.event));
        if (pending.plan != nullptr && pending.event.payload == nullptr && !complete(&pending))
            return false;
        return held_->write(pending);
    }

    void enter(const PendingEvent &pending)
    {
        if (pending.plan == rule_.plan)
            return;
        rule_.leave();
        rule_ = RuleScope::enter(pending.plan, table_open(pending.table, AccessShareLock), memory_);
    }

    bool complete(PendingEvent *pending)
    {
        enter(*pending);
        const auto stored = [](HeapTuple row, TupleTableSlot *slot) {
            return row != nullptr ? ExecStoreHeapTuple(row, slot, false) : nullptr;
        };
        Change change =
            change_of_rows(*rule_.plan, stored(pending->old_row, rule_.before), stored(pending->new_row, rule_.after));
        change.operation = pending->operation;
        if (change.old_row != nullptr && change.new_row != nullptr)
            change.changed_count = find_changes(*rule_.plan, change.before, change.row, change.changed);
        if (!rule_.plan->record_failures)
            return complete_event(rule_.plan, change, rule_.table, batched_ ? &batch_ : nullptr, &pending->event);

        bool made = false;
        if (const ErrorData *error =
                pg::attempt([&] { made = complete_event(rule_.plan, change, rule_.table, nullptr, &pending->event); }))
            record_late_failure(*pending, rule_.table, change, *error);
        return made;
    }

    bool batched_;
    HeldEvents *held_;
    QueryBatch batch_;
    MemoryContext memory_ = CurrentMemoryContext;
    MemoryContext row_memory_;
    RuleScope rule_;
};

// Takes the events that are in the spool at the call and writes the merged ones between them. Returns how many it
// appended to the log; `held` has the others. Their keys are locked, and a snapshot is active.
std::int64_t write_pending(Spool *spool, SortedEvents *merged, HeldEvents *held)
{
    Writer writer(spool->count() >= smallest_batch, held);
    std::int64_t written = 0;
    const auto write_merged_before = [&](std::int64_t position) {
        while (const auto event = merged->pop_before(position))
            written += writer.write(*event);
    };
    for (std::int64_t left = spool->count(); left > 0; left--) {
        char *record = spool->pop().data();
        const PendingEvent pending = decode_event(record);
        write_merged_before(pending.position);
        written += writer.write(pending);
        pfree(record);
    }
    write_merged_before(PG_INT64_MAX);
    writer.end();
    return written;
}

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
    if (at_commit) {
        queue.keys.add(key_of(pending.event));
        note_pending_tenant(*pending.plan, pending.operation, pending.event);
    }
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
