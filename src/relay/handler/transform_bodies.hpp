// Turns the results of a transform into bodies while it runs. A result may point into a TOAST table, so it is read
// under the call's snapshot and timeout. The limits apply before a result is fetched or printed. Server regime.
#pragma once

#include "pg/postgres.hpp"

#include <span>

extern "C" {
#include "executor/spi.h"
}

namespace outbox::relay {

// The plan returns one column of type jsonb, json or text. The bodies are in UTF-8 and in the caller's memory context,
// without the nulls. Raises program_limit_exceeded past the limits of relay/message/transform.hpp.
std::span<std::string_view> execute_for_bodies(SPIPlanPtr plan, ParamListInfo arguments);

} // namespace outbox::relay
