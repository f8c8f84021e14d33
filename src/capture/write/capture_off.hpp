// Capture switched off by outbox.capture_off(), for the rest of one transaction. What goes by is counted per table, and
// the counts become events at commit: consumers learn that they have missed something, and by whose decision.
//
// Server regime.
#pragma once

#include "capture/rule/rule.hpp"

extern "C" {
#include "utils/reltrigger.h"
}

namespace outbox::capture {

// True from outbox.capture_off() until the end of the (sub)transaction's top-level transaction; rolling back the
// savepoint that it was called after ends it, too.
bool capture_is_off();

// One change that was not captured, of a tracked table (or a partition of it) that the trigger speaks for.
void count_uncaptured(Oid table, const Trigger &trigger, Operation operation);

// Writes the same event now, for changes that nobody has counted.
void write_uncaptured(Oid table, const Trigger &trigger, const char *reason);

} // namespace outbox::capture
