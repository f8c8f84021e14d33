// How many workers a database needs, and whether the server has room for them. C++ regime, inside a transaction.
#pragma once

#include "relay/store/relay_table.hpp"

namespace outbox::relay {

constexpr int workers_of_new_database = 2; // its keeper, and the lane of the relay `default`

// `relays` includes the inboxes.
int workers_needed(const std::vector<Relay> &relays);

// For a statement that has added a worker: warns if workers will take turns, or exceed outbox_relay.max_lanes.
void warn_if_slots_are_short();
// The same if this database needs so many workers.
void warn_if_slots_are_short(int workers);

} // namespace outbox::relay
