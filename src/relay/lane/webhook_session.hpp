// The session of the relay that sends all webhooks of a database. An event is settled once it is fanned out. Each
// checkpoint stores the deliveries that are still pending together with the progress, so no endpoint holds back the
// log.
#pragma once

#include "relay/lane/feed.hpp"

namespace outbox::relay {

// Throws pg::Error, Gone, Dismissed, Busy, OptionError, std::runtime_error.
SessionEnd run_webhook_session(LaneContext &lane);

} // namespace outbox::relay
