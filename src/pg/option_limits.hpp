// The limits on the options or the rule that a SQL function takes. What is already stored is not checked. Server
// regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "utils/jsonb.h"
}

namespace outbox::pg {

inline constexpr int max_option_values = 100'000; // three filters of 10,000 patterns fit
inline constexpr int max_rule_values = 10'000;

// Returns the argument, which is a jsonb and not null. Raises invalid_parameter_value beyond a limit.
Jsonb *limited_jsonb(FunctionCallInfo fcinfo, int number, int max_values);

} // namespace outbox::pg
