// A pulled or released event exists only in the log. So near one of the log's limits, it is safer where it waits.
// C++ regime, inside a transaction.
#pragma once

#include <string>
#include <vector>

namespace outbox::relay {

// Describes the limit that the log is near, in UTF-8. "": it has room.
std::string nearby_log_limit();

// Its two parts: the relays that are near their max_retained, and all other limits.
struct RelayLimit {
    int relay_id;
    std::string description;
};
std::vector<RelayLimit> nearby_relay_limits();
std::string nearby_common_limit();

} // namespace outbox::relay
