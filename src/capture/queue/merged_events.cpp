#include "capture/queue/merged_events.hpp"

#include "capture/event/failure.hpp"
#include "capture/event/new_event.hpp"
#include "capture/event/own_header.hpp"
#include "capture/lists/list_items.hpp"
#include "capture/plan/capture_triggers.hpp"
#include "capture/plan/payload_limit.hpp"
#include "capture/queue/entity_change.hpp"
#include "capture/queue/rule_scope.hpp"
#include "pg/attempt.hpp"

extern "C" {
#include "access/table.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/memutils.h"
}

namespace outbox::capture {

namespace {

// A copy of a record.
class KeptChange {
  public:
    void assign(std::string_view record)
    {
        if (has_value())
            pfree(const_cast<char *>(record_.data()));
        record_ = pg::copy_of(record);
        change_ = decode_change(record_);
    }

    void assign_if_later(std::string_view record, std::int64_t position)
    {
        if (!has_value() || position > change_.position)
            assign(record);
    }

    std::string_view record() const { return record_; }
    bool has_value() const { return record_.data() != nullptr; }
    const EntityChange *operator->() const { return &change_; }

  private:
    std::string_view record_;
    EntityChange change_{};
};

// What remains of one entity's changes after equal contents have cancelled each other (entity_change.hpp). Its memory
// does not grow with the number of changes. It lives in the current memory context.
class NetChange {
  public:
    explicit NetChange(const CapturePlan &plan)
        : list_edits(pg::make_array<ListEdit>(plan.entity->lists.size())), plan_(plan)
    {
    }

    // Takes the records of one entity, in sorted order. end_run() follows the last.
    void add(std::string_view record, const EntityChange &change)
    {
        if (!run_.has_value() || run_->list != change.list || run_->content != change.content) {
            end_run();
            run_.assign(record);
        }
        run_sum_ += change.sign;
        first_position = std::min(first_position, change.position);
        last.assign_if_later(record, change.position);
        if (change.initiator_id.data() != nullptr)
            last_with_initiator.assign_if_later(record, change.position);
        if (change.list.empty())
            last_of_row.assign_if_later(record, change.position);
    }

    void end_run()
    {
        if (run_sum_ != 0 && run_->list.empty())
            end_row_version();
        else if (run_sum_ != 0)
            end_list_item();
        run_sum_ = 0;
    }

    std::int64_t first_position = PG_INT64_MAX;
    KeptChange before; // these two: the entity's row, if it has a net change
    KeptChange after;
    bool has_several_rows = false; // on one of these sides
    std::span<ListEdit> list_edits;
    std::string_view key; // empty unless a list has a net change

    KeptChange last;
    KeptChange last_with_initiator;
    KeptChange last_of_row;

  private:
    void end_row_version()
    {
        KeptChange &side = run_sum_ > 0 ? after : before;
        has_several_rows |= side.has_value() || std::abs(run_sum_) > 1;
        side.assign(run_.record());
    }

    void end_list_item()
    {
        const std::span<ListPlan> lists = plan_.entity->lists;
        const auto list = std::ranges::find(lists, run_->list, &ListPlan::signature);
        if (list == lists.end())
            raise_rule_was_replaced(plan_.table);
        list_edits[list - lists.begin()].add(run_->content, run_sum_, payload_limit(plan_));
        if (key.empty())
            key = pg::copy_of(run_->key);
    }

    const CapturePlan &plan_;
    KeptChange run_; // the first of the consecutive records with one content
    std::int64_t run_sum_ = 0;
};

// The larger plans of a batch pay off only for more events.
constexpr int events_before_batch = 3;

text *text_of(std::string_view bytes)
{
    return bytes.data() != nullptr ? cstring_to_text_with_len(bytes.data(), static_cast<int>(bytes.size())) : nullptr;
}

std::string_view type_of_initiator(const KeptChange &change)
{
    return change->initiator_type.empty() ? log::default_initiator_type : change->initiator_type;
}

// The rows of a list say who added them, not who created or deleted the entity. A change without an ID takes that of
// an earlier one, unless their types differ: a user is not the initiator of the system's change.
void set_context(const NetChange &net, Operation operation, log::NewEvent *event)
{
    const bool by_row = operation != Operation::update && net.last_of_row.has_value();
    const KeptChange &last = by_row ? net.last_of_row : net.last;
    const KeptChange &named = by_row ? net.last_of_row : net.last_with_initiator;
    event->initiator_id = type_of_initiator(named) == type_of_initiator(last) ? text_of(named->initiator_id) : nullptr;
    event->initiator_type = text_of(last->initiator_type);
    if (!last->headers.empty())
        event->headers = joined_headers(
            event->headers, reinterpret_cast<Jsonb *>(const_cast<char *>(pg::copy_of(last->headers).data())));
}

[[noreturn]] void refuse_several_rows(Relation table)
{
    ereport(ERROR, errcode(ERRCODE_CARDINALITY_VIOLATION),
            errmsg("several changed rows of table \"%s\" have the same entity_id", RelationGetRelationName(table)),
            errdetail("A coalescing rule cannot merge them into one event."),
            errhint("Make the columns of \"entity_id\" unique. This also happens if capture is bypassed between two "
                    "changes of one row."));
    pg_unreachable();
}

// Builds the events of one table.
class Builder {
  public:
    Builder(Relation table, SortedEvents *events)
        : rule_(RuleScope::enter(require_coalescing_plan(table), table, CurrentMemoryContext)), events_(events)
    {
    }

    const CapturePlan &plan() const { return *rule_.plan; }

    void build(const NetChange &net)
    {
        if (!net.before.has_value() && !net.after.has_value() && net.key.empty())
            return;
        if (rule_.plan->serialize)
            lock_key(key_of(rule_.plan->entity_type, net.last->identity));
        const RowVersions rows = rows_of(net);
        if (rows.before == nullptr && rows.after == nullptr)
            return;
        PendingEvent pending{
            .plan = rule_.plan, .table = RelationGetRelid(rule_.table), .position = net.first_position};
        bool made = false;
        if (!rule_.plan->record_failures)
            made = make(net, rows, ++count_ > events_before_batch ? &batch_ : nullptr, &pending.event);
        else if (const ErrorData *error = pg::attempt([&] { made = make(net, rows, nullptr, &pending.event); }))
            record(rows, *error);
        if (made)
            add_to_sort(pending);
    }

    void end()
    {
        batch_.end();
        rule_.leave();
    }

  private:
    RowVersions rows_of(const NetChange &net) const
    {
        if (net.after.has_value())
            return {.before = net.before.has_value() ? store_content(net.before->content, rule_.before) : nullptr,
                    .after = store_content(net.after->content, rule_.after)};
        if (net.before.has_value()) // the row may have changed its tenant before it was deleted
            return {.before = store_content(net.before->content, rule_.before),
                    .latest = store_content(net.last_of_row->content, rule_.after)};
        TupleTableSlot *unchanged = find_entity_row(*rule_.plan, net.key, rule_.after);
        return {.before = unchanged, .after = unchanged};
    }

    bool make(const NetChange &net, const RowVersions &rows, QueryBatch *batch, log::NewEvent *event) const
    {
        if (net.has_several_rows)
            refuse_several_rows(rule_.table);
        Change change;
        change.list_edits = net.list_edits;
        if (!find_net_change(*rule_.plan, rows, !net.key.empty(), &change) ||
            !make_event(rule_.plan, change, rule_.table, Purpose::commit, event))
            return false;
        if (rule_.plan->broken_queries != nullptr)
            ReThrowError(rule_.plan->broken_queries);
        set_context(net, change.operation, event);
        return event->payload != nullptr || complete_event(rule_.plan, change, rule_.table, batch, event);
    }

    void record(const RowVersions &rows, const ErrorData &error) const
    {
        const TriggerData call{.tg_relation = rule_.table,
                               .tg_trigger = const_cast<Trigger *>(&main_trigger(rule_.table))};
        (void)record_failure(call, rule_.plan, rows, error);
        warn_once(RelationGetRelid(rule_.table), error);
    }

    void add_to_sort(const PendingEvent &pending)
    {
        StringInfoData record;
        initStringInfo(&record);
        SortedEvents::encode(&record, pending, pending.position);
        events_->add({record.data, static_cast<std::size_t>(record.len)});
    }

    RuleScope rule_;
    SortedEvents *events_;
    QueryBatch batch_;
    std::int64_t count_ = 0;
};

// The sorted changes, with a look at the next one.
struct Cursor {
    RecordSort *sort;
    std::string_view record; // empty at the end
    EntityChange change;     // at the end, its table is InvalidOid

    void advance()
    {
        CHECK_FOR_INTERRUPTS();
        const std::span<char> next = sort->next();
        record = {next.data(), next.size()};
        change = record.empty() ? EntityChange{} : decode_change(record);
    }
};

void build_table(Cursor *cursor, SortedEvents *events)
{
    const Oid table = cursor->change.table;
    Builder builder(table_open(table, NoLock), events);
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "outbox merged event", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    while (cursor->change.table == table) {
        MemoryContextReset(memory);
        NetChange net(builder.plan());
        do {
            net.add(cursor->record, cursor->change);
            cursor->advance();
        } while (cursor->change.table == table && cursor->change.identity == net.last->identity);
        net.end_run();
        builder.build(net);
    }
    MemoryContextSwitchTo(caller);
    builder.end();
    MemoryContextDelete(memory);
}

} // namespace

SortedEvents merge_changes(RecordSort *changes)
{
    // ATTACH PARTITION waits for none of our locks, and the entity's last event may have shown the new rows.
    AcceptInvalidationMessages();
    SortedEvents events;
    Cursor cursor{.sort = changes};
    for (cursor.advance(); !cursor.record.empty();)
        build_table(&cursor, &events);
    events.sort();
    return events;
}

} // namespace outbox::capture
