// A pulled or released event exists only in the log. So near one of the log's limits, it is safer where it waits.
// C++ regime, inside a transaction.
#pragma once

#include <string>

namespace outbox::relay {

// Describes the limit that the log is near, in UTF-8. "": it has room.
std::string nearby_log_limit();

} // namespace outbox::relay
