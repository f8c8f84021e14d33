#include "capture/queue/pending_writer.hpp"

#include "capture/event/failure.hpp"
#include "capture/event/key_lock.hpp"
#include "capture/event/new_event.hpp"
#include "capture/plan/diff.hpp"
#include "capture/plan/queries.hpp"
#include "capture/queue/pending_event.hpp"
#include "capture/queue/rule_scope.hpp"
#include "pg/attempt.hpp"

extern "C" {
#include "access/table.h"
#include "utils/memutils.h"
}

namespace outbox::capture {

namespace {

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

} // namespace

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

} // namespace outbox::capture
