// Keeps two databases of a server from publishing to the same place by accident.
//
// outbox_relay.amqp_url applies to every database, also to one for tests, and the relay `default` needs no set-up. So
// unless it names its exchange, it publishes only after its keeper has claimed the exchange "outbox". The keeper does
// so while no other database uses that exchange. The claim is stored, and lasts whatever other databases do later.
#pragma once

#include "relay/lane/lane_context.hpp"

namespace outbox::relay {

// For the keeper, inside a transaction: tells the other keepers whether this database uses the exchange, and makes the
// claim when there are events. False: another keeper has yet to tell, so the call must be repeated soon.
bool keep_default_exchange(bool has_events);
// The first part of that, for a database whose update is pending. Its keeper ends, but keeps its slot if it has told
// so.
void reserve_default_exchange();
// Inside a transaction.
bool awaits_default_exchange();

// Warns once per lane and target. `broker` is its URL. Throws pg::Error.
void warn_of_shared_target(const LaneContext &lane, const std::string &broker);
// For a lane that has no broker any more.
void forget_target(const LaneContext &lane);

} // namespace outbox::relay
