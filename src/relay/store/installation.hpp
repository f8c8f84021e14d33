// outbox.installation: which log this is (C++ regime, inside a transaction).
#pragma once

#include "relay/message/log_identity.hpp"

namespace outbox::relay {

// The log's UUID. One that was copied with its database (CREATE DATABASE ... TEMPLATE) gets its own first: it is
// another log from then on, and the relays that came with it rest (outbox.relay.log_id). Throws pg::Error.
std::string own_the_log();

LogIdentity load_log_identity();

} // namespace outbox::relay
