// The session of a relay with a handler. The handler's effects and the lane's progress commit together, so each event
// takes effect exactly once.
#pragma once

#include "relay/lane/session.hpp"

namespace outbox::relay {

SessionEnd run_handler_session(LaneContext &lane);

} // namespace outbox::relay
