// Keeps logically replicated rows out of the extension's tables. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::log {

// What outbox.skip_replicated_row() does as a row trigger.
Datum skip_replicated_row(FunctionCallInfo fcinfo);

} // namespace outbox::log
