// outbox.capture(): the trigger function. AFTER ... FOR EACH ROW it writes one event per changed row, AFTER
// TRUNCATE FOR EACH STATEMENT one for the table. No SPI, unless the rule has SQL. What it allocates goes with the
// trigger's per-tuple context, which the server resets before each call: a statement of a million rows needs the memory
// of one.
//
// Server regime.
#include "capture/write/capture_off.hpp"
#include "capture/write/change_order.hpp"
#include "capture/write/partial_truncation.hpp"
#include "capture/write/restored_rows.hpp"
#include "capture/write/row_changes.hpp"
#include "capture/write/trigger_rows.hpp"
#include "capture/queue/commit_queue.hpp"
#include "capture/event/failure.hpp"
#include "capture/event/new_event.hpp"
#include "capture/plan/plan_cache.hpp"
#include "capture/event/depth_header.hpp"
#include "capture/event/trace_headers.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/schema/contract.hpp"
#include "pg/attempt.hpp"
#include "pg/extension.hpp"
#include "stats/capture_counts.hpp"

extern "C" {
#include "utils/memutils.h"
}

namespace outbox::capture {

namespace {

void check_call(const TriggerData *call)
{
    const bool row = TRIGGER_FIRED_FOR_ROW(call->tg_event);
    const bool truncate = TRIGGER_FIRED_BY_TRUNCATE(call->tg_event);
    if (TRIGGER_FIRED_AFTER(call->tg_event) && row != truncate)
        return;
    ereport(ERROR, errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
            errmsg("trigger \"%s\" of table \"%s\" must be AFTER INSERT OR UPDATE OR DELETE FOR EACH ROW, or AFTER "
                   "TRUNCATE FOR EACH STATEMENT",
                   call->tg_trigger->tgname, RelationGetRelationName(call->tg_relation)),
            errdetail("It is the trigger of outbox.capture(), which needs the rows as they were stored."),
            errhint("Drop the trigger, and in the same transaction call outbox.track() or create it again."));
}

Operation fired_operation(const TriggerData *call)
{
    if (TRIGGER_FIRED_BY_INSERT(call->tg_event))
        return Operation::insert;
    if (TRIGGER_FIRED_BY_DELETE(call->tg_event))
        return Operation::remove;
    return TRIGGER_FIRED_BY_UPDATE(call->tg_event) ? Operation::update : Operation::truncate;
}

Purpose purpose_of(const CapturePlan &plan, const TriggerData *call)
{
    // By the commit, ON DELETE CASCADE has removed the rows that a deleted entity's event should show.
    if (plan.at_commit)
        return plan.owns_key && TRIGGER_FIRED_BY_DELETE(call->tg_event) ? Purpose::log_unlocked : Purpose::commit;
    // No other transaction can see a new entity yet.
    return plan.owns_key && TRIGGER_FIRED_BY_INSERT(call->tg_event) ? Purpose::log_unlocked : Purpose::log;
}

HeapTuple tuple_of(TupleTableSlot *row)
{
    return row != nullptr ? ExecFetchSlotHeapTuple(row, false, nullptr) : nullptr;
}

// Returns false if there is no event to write.
bool make(CapturePlan *plan, const TriggerData *call, const RowVersions &rows, PendingEvent *made)
{
    Change change;
    if (TRIGGER_FIRED_BY_TRUNCATE(call->tg_event))
        change = truncation();
    else if (!find_change(*plan, rows, &change))
        return false;
    *made = {.plan = plan,
             .table = RelationGetRelid(call->tg_relation),
             .trigger = call->tg_trigger->tgoid,
             .operation = change.operation};
    if (!make_event(plan, change, call->tg_relation, purpose_of(*plan, call), &made->event))
        return false;
    if (made->event.payload == nullptr) {
        made->old_row = tuple_of(change.old_row);
        made->new_row = tuple_of(change.new_row);
    }
    return true;
}

// What is found out once for each statement, and for each partition that it reaches: each has an FmgrInfo of its own.
// Only changes that go on without their events need it.
struct Statement {
    Oid tracked_table;            // of a partition, the partitioned table
    const ErrorData *broken_rule; // why it cannot be compiled; null: it can, or was not tried
};

Statement *statement_of(FunctionCallInfo fcinfo, const TriggerData *call)
{
    FmgrInfo *trigger = fcinfo->flinfo;
    if (trigger->fn_extra == nullptr) {
        auto *statement = static_cast<Statement *>(MemoryContextAllocZero(trigger->fn_mcxt, sizeof(Statement)));
        statement->tracked_table = table_of_rule(*call->tg_trigger, call->tg_relation);
        trigger->fn_extra = statement;
    }
    return static_cast<Statement *>(trigger->fn_extra);
}

// plan null: it could not be made.
void go_on_without_event(FunctionCallInfo fcinfo, const TriggerData *call, const CapturePlan *plan,
                         const RowVersions &rows, const ErrorData &error)
{
    const log::EventId id = record_failure(*call, plan, rows, error);
    // Whatever made the event fail may also make its entity_id fail.
    RowOrder order;
    if (plan != nullptr && (has_pending_events() || may_overtake(*plan, *call)))
        (void)pg::attempt([&] { order = order_of_change(*plan, *call, rows, rows.after == nullptr); });
    if (has_pending_events() || order.may_overtake)
        queue_event({.event = {.id = id}, .is_failure = true, .order = order});
    warn_once(statement_of(fcinfo, call)->tracked_table, error);
}

// A late event of a TRUNCATE would tell readers to drop what has been written since.
bool may_record(const TriggerData *call)
{
    return !TRIGGER_FIRED_BY_TRUNCATE(call->tg_event);
}

void describe_rule_error(void *arg)
{
    const auto *call = static_cast<const TriggerData *>(arg);
    errcontext("rule of trigger \"%s\" of table \"%s\"", call->tg_trigger->tgname,
               RelationGetRelationName(call->tg_relation));
}

// Returns why the rule cannot be compiled, if changes go on without their events. What on_failure says can be read from
// it all the same. The rows of a statement are many: it is tried once.
const ErrorData *try_plan(FunctionCallInfo fcinfo, const TriggerData *call, CapturePlan **plan)
{
    Statement *statement = statement_of(fcinfo, call);
    if (statement->broken_rule != nullptr)
        return statement->broken_rule;
    if (!may_record(call) || !parse_trigger_rule(*call->tg_trigger).on_failure.is("record")) {
        *plan = make_checked_plan(call);
        return nullptr;
    }
    MemoryContext row = MemoryContextSwitchTo(fcinfo->flinfo->fn_mcxt);
    statement->broken_rule = pg::attempt([&] { *plan = make_checked_plan(call); });
    MemoryContextSwitchTo(row);
    return statement->broken_rule;
}

// Null: the rule cannot be compiled, which is recorded.
CapturePlan *plan_of_trigger(FunctionCallInfo fcinfo, const TriggerData *call)
{
    CapturePlan *plan = find_plan(call->tg_trigger->tgoid);
    if (likely(plan != nullptr))
        return plan;

    ErrorContextCallback description{
        .previous = error_context_stack, .callback = describe_rule_error, .arg = const_cast<TriggerData *>(call)};
    error_context_stack = &description;
    const ErrorData *error = try_plan(fcinfo, call, &plan);
    error_context_stack = description.previous;

    if (error != nullptr)
        go_on_without_event(fcinfo, call, nullptr, rows_of(call), *error);
    return plan;
}

void let_by(FunctionCallInfo fcinfo, const TriggerData *call)
{
    count_uncaptured(statement_of(fcinfo, call)->tracked_table, *call->tg_trigger, fired_operation(call));
    stats::count_capture(RelationGetRelid(call->tg_relation), stats::CaptureCount::suppressed);
}

// Only the making of the event is in a subtransaction: with its insert in there, each row would use up a transaction
// id.
void capture_rows(FunctionCallInfo fcinfo, const TriggerData *call, CapturePlan *plan, const RowVersions &rows)
{
    PendingEvent pending;
    bool made = false;
    if (likely(!plan->record_failures || !may_record(call))) {
        made = make(plan, call, rows, &pending);
    } else if (const ErrorData *error = pg::attempt([&] { made = make(plan, call, rows, &pending); })) {
        go_on_without_event(fcinfo, call, plan, rows, *error);
        return;
    }
    if (!made)
        return;
    pending.event.headers = joined_headers(pending.event.headers, with_depth_header(trace_headers()));
    if (unlikely(pending.operation == Operation::truncate))
        mark_if_partial(pending.table, &pending.event);
    if (plan->at_commit || has_pending_events() || may_overtake(*plan, *call)) {
        pending.order = order_of_change(*plan, *call, rows, pending.operation == Operation::remove);
        return queue_event(pending);
    }
    log::append(pending.event);
    stats::count_capture(RelationGetRelid(call->tg_relation), stats::CaptureCount::events);
}

void capture_for_merging(FunctionCallInfo fcinfo, const TriggerData *call, const CapturePlan *plan)
{
    auto queue = [&] { queue_own_row(*plan, rows_of(call)); };
    if (likely(!plan->record_failures))
        queue();
    else if (const ErrorData *error = pg::attempt(queue))
        go_on_without_event(fcinfo, call, nullptr, rows_of(call), *error);
    flush_if_immediate();
}

void capture(FunctionCallInfo fcinfo, const TriggerData *call)
{
    CapturePlan *plan = plan_of_trigger(fcinfo, call);
    if (plan == nullptr)
        return;
    if (plan->coalesces)
        return capture_for_merging(fcinfo, call, plan);
    RowVersions parts[2];
    const int count = split(*plan, rows_of(call), parts);
    for (int i = 0; i < count; i++)
        capture_rows(fcinfo, call, plan, parts[i]);
}

} // namespace

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_capture)

Datum outbox_capture(PG_FUNCTION_ARGS)
{
    using namespace outbox::capture;

    if (!CALLED_AS_TRIGGER(fcinfo))
        ereport(ERROR, errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
                errmsg("outbox.capture() can only be called as a trigger"),
                errhint("Track a table with outbox.track()."));
    outbox::pg::require_preload();
    const auto *call = reinterpret_cast<TriggerData *>(fcinfo->context);
    check_call(call);

    if (unlikely(capture_is_off()))
        let_by(fcinfo, call);
    else if (likely(!is_restored_row(*call)))
        capture(fcinfo, call);
    return Datum{0};
}
