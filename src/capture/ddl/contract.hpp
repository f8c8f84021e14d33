// The rule key "contract": records a schema version whenever the shape of the payload changes. A plan reads the version
// when it is compiled, so rows cost nothing extra. Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// Does nothing if the rule has no contract. Raises an error if the change violates it.
void record_contract(const Rule &rule);

// The same for the rules that the current command may affect, in sql_drop or else in ddl_command_end.
void guard_contracts(bool drops);

} // namespace outbox::capture
