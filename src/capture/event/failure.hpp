// A change whose event could not be made, kept in outbox.capture_failure for outbox.reconcile(): which row, what it
// held (of what the rule captures or names), and the error. The rule's on_failure is "record".
//
// Server regime.
#pragma once

#include "capture/plan/change.hpp"
#include "log/event.hpp"

extern "C" {
#include "commands/trigger.h"
}

namespace outbox::capture {

// Written in the current transaction, whatever the user's privileges are. plan null: it could not be made.
log::EventId record_failure(const TriggerData &call, const CapturePlan *plan, const RowVersions &rows,
                            const ErrorData &error);

// A failure's id orders it among the events. This gives it a new one, after the pending events before it are written.
void move_failure(log::EventId id);

// Warns of the tracked table's first failure in each command of the client, however many partitions and statements of
// functions there are in it.
void warn_once(Oid table, const ErrorData &error);

} // namespace outbox::capture
