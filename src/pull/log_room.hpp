// Pulled events exist only in the log, so near one of the log's limits the source is the safer place for them to wait.
// C++ regime, inside a transaction.
#pragma once

#include <string>

namespace outbox::pull {

// Describes the limit that the log is near, in UTF-8. "": it has room.
std::string nearby_log_limit();

} // namespace outbox::pull
