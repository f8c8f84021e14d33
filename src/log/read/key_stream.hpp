// Streams only the ordering keys of events, which is many times faster than streaming the events. Server regime.
#pragma once

#include "log/read/overtaking.hpp"
#include "pg/postgres.hpp"

extern "C" {
#include "executor/spi.h"
}

#define KEY_COLUMNS "xid, entity_type, entity_id, ordering_key, payload"

namespace outbox::log {

// Must not throw. False ends the stream.
using ShowKey = bool (*)(void *context, const EventKey &key);

// Runs a plan that selects KEY_COLUMNS, in the active snapshot and between SPI_connect and SPI_finish. It also ends
// when `show` has set *is_enough.
void stream_keys(SPIPlanPtr plan, ParamListInfo parameters, const bool *is_enough, ShowKey show, void *context);

} // namespace outbox::log
