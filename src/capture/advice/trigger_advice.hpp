// Warnings about a new capture trigger. A tool that clones a schema copies each trigger with its rule, and nothing else
// checks such a rule before the first write. Server regime.
#pragma once

#include "capture/plan/trigger_rule.hpp"

namespace outbox::capture {

// What the first write would raise, or record as a failure; null: nothing.
const ErrorData *error_of_first_write(Trigger trigger, Relation table);

// In the event trigger, after CREATE TRIGGER.
void advise_on_trigger(const Trigger &trigger, Relation table);

} // namespace outbox::capture
