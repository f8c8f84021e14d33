// Finds where a captured change stands among the other changes of its row (queue/held_events.hpp). Server regime.
#pragma once

#include "capture/plan/change.hpp"
#include "capture/queue/open_writes.hpp"
#include "capture/queue/row_order.hpp"

extern "C" {
#include "commands/trigger.h"
}

namespace outbox::capture {

// Whether an outer statement may have changed the table. It may answer true where none has.
bool outer_statement_uses(const CapturePlan &plan, Relation table);

inline bool may_overtake(const CapturePlan &plan, const TriggerData &call)
{
    return unlikely(open_writes.are_nested()) && TRIGGER_FIRED_FOR_ROW(call.tg_event) &&
           outer_statement_uses(plan, call.tg_relation);
}

// `rows` are those of the trigger, or one of their parts after split(). Call it after the rule's SQL has run, because
// that can change the row too. `ends_entity`: the event reports a removal, which an update can also be.
RowOrder order_of_change(const CapturePlan &plan, const TriggerData &call, const RowVersions &rows, bool ends_entity);

} // namespace outbox::capture
