// The default that only the rule of a manual trigger has. rule.hpp declares the others. Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// Without another key, such a rule takes a unique one whose NOT NULL is not validated.
// outbox.track() refuses that key, but a refusal here would make every write fail.
void default_to_unvalidated_key(Rule *rule, Relation table);

} // namespace outbox::capture
