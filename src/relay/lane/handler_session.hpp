// The session of a relay with a handler. The handler's effects and the lane's progress commit together, so each event
// takes effect exactly once.
#pragma once

#include "relay/lane/feed.hpp"

namespace outbox::relay {

// Throws pg::Error, Gone, Dismissed, Busy, OptionError.
SessionEnd run_handler_session(LaneContext &lane);

} // namespace outbox::relay
