// A call that sets a rule publishes no secret, and gives up nothing of the table's current rule, unless it names that.
//
// `call` is the caller's argument: a whole rule, or the changes for outbox.alter_rule(). `rule` is complete.
// Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// Raises invalid_parameter_value if the rule would carry a secret as its entity_id, or contradicts its "include".
void add_safe_defaults(Relation table, Jsonb *call, Rule *rule);

// Raises invalid_parameter_value, unless the setting outbox.replace_rules says that the caller states the whole rule.
void refuse_lost_protection(Relation table, Jsonb *call, const Rule &rule);

// Tells which columns the rule starts or ceases to hide without being asked.
void report_hidden_columns(Relation table, Jsonb *call, const Rule &rule);

} // namespace outbox::capture
