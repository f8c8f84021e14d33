// The limits on the options or the rule that a SQL function takes. What is already stored is not checked. Server
// regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "utils/jsonb.h"
}

namespace outbox::pg {

// Returns the argument, which is a jsonb and not null. Raises invalid_parameter_value beyond a limit.
Jsonb *limited_jsonb(FunctionCallInfo fcinfo, int number);

} // namespace outbox::pg
