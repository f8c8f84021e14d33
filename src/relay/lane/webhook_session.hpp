// The session of the relay that sends all webhooks of a database. An event is settled once it is fanned out. Each
// checkpoint stores the deliveries that are still pending together with the progress, so no endpoint holds back the
// log.
#pragma once

#include "relay/lane/session.hpp"

namespace outbox::relay {

SessionEnd run_webhook_session(LaneContext &lane);

} // namespace outbox::relay
