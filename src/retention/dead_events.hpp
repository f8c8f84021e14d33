// Applies outbox_relay.dead_retention to the relays. C++ regime, inside the keeper's transaction.
#pragma once

namespace outbox::retention {

// Waits for no lane, client or user. A relay that a user is changing is left for the next call.
void expire_dead_events(int seconds);

} // namespace outbox::retention
