// The session of one connection to a broker.
#pragma once

#include "relay/lane/session.hpp"

namespace outbox::relay {

// Unless the connection is lost or the claims are given up, it waits for the last confirms before it returns or throws.
SessionEnd run_broker_session(LaneContext &lane, std::unique_ptr<transport::Publisher> publisher);

} // namespace outbox::relay
