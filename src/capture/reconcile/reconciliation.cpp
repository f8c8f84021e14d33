#include "capture/reconcile/reconciliation.hpp"

#include "capture/event/own_header.hpp"
#include "capture/plan/value_context.hpp"
#include "stats/capture_counts.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/tuplestore.h"
}

namespace outbox::capture {

Change change_of_present(const CapturePlan &plan, TupleTableSlot *row, Operation operation)
{
    Change change = change_of_rows(plan, nullptr, row);
    change.operation = is_soft_deleted(plan, change.row) ? Operation::remove : operation;
    change.before_unknown = operation != Operation::insert;
    return change;
}

Change change_of_gone(const CapturePlan &plan, TupleTableSlot *row)
{
    Change change = change_of_rows(plan, row, nullptr);
    change.operation = Operation::remove;
    return change;
}

bool make(const Reconciliation &run, const Change &change, Emitted *emitted)
{
    return make_event(run.plan, change, run.table, Purpose::reconcile, &emitted->event);
}

void append(const Reconciliation &run, Emitted *emitted)
{
    emitted->event.headers = joined_headers(emitted->event.headers, run.headers);
    log::append(emitted->event, &emitted->event_id);
    stats::count_capture(RelationGetRelid(run.table), stats::CaptureCount::events);
    emitted->done = true;
}

text *entity_id_of(const Reconciliation &run, TupleTableSlot *row)
{
    const ValueContext values(*run.plan);
    text *id = entity_id_of(*run.plan, row_of(*run.plan, row), run.table);
    values.leave();
    return id;
}

void put_row(const Reconciliation &run, const Emitted &emitted)
{
    Datum values[] = {PointerGetDatum(emitted.event.entity_id), PointerGetDatum(emitted.event.event_type),
                      CStringGetTextDatum(emitted.reason), UUIDPGetDatum(&emitted.event_id)};
    bool nulls[std::size(values)] = {};
    tuplestore_putvalues(run.result->setResult, run.result->setDesc, values, nulls);
}

} // namespace outbox::capture
