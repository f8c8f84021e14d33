// The keeper's part for a relay with a consumer: all that must not depend on a client's commit.
//
// A client that finds nothing for itself writes nothing, so that it can wait without a transaction ID. The keeper
// therefore records the events that were filtered, belong to other lanes, or wait behind a parked event. Otherwise they
// would keep their slices, and every client would read them again. For the same reason, it records where a backlog
// begins. It also schedules parked events after a user's decision, fails an event that ends its clients, ends clients
// that are stuck, and changes the number of lanes.
// C++ regime, outside a transaction.
#pragma once

#include "consumer/batch.hpp"
#include "relay/store/relay_table.hpp"

namespace outbox::consumer {

// Requires an active relay. Returns false if it must be looked at again soon.
bool tend_relay(const relay::Relay &relay);

// Ends the sessions of this database that have had a batch for too long.
void end_stuck_clients();

// Under the registry's lock. When the lane's client exceeds claim_timeout. After outbox.reclaim(), it already has.
Clock::time_point overdue_at(const SharedLane &lane);
// Whether reading has achieved something, even if no client acknowledges an event.
bool needs_record(const Batch &batch);

} // namespace outbox::consumer
