// Notices when two databases of a server publish to the same place, as a test database easily does.
#pragma once

#include "relay/lane/lane_context.hpp"

namespace outbox::relay {

// Warns once per lane and target. `broker` is its URL. Throws pg::Error.
void warn_of_shared_target(const LaneContext &lane, const std::string &broker);
// For a lane that has no broker any more.
void forget_target(const LaneContext &lane);

} // namespace outbox::relay
