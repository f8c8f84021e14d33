// Applies a relay's new filter to its parked events. C++ regime, inside a transaction.
//
// The transaction that changes the filter removes the rows that exist. A lane may still hold events that it has read
// with the old filter, so it checks the rows that it adds. Dead events, and those that are resent later, stay.
#pragma once

#include "log/event.hpp"
#include "relay/message/filter.hpp"

#include <vector>

namespace outbox::relay {

// The filter in outbox.relay.
Filter load_filter(int relay_id);

// The parked events that the filter excludes, in the order of IDs. Only the IDs from `first` to `last` are searched.
std::vector<log::EventId> find_excluded(int relay_id, const Filter &filter, log::EventId first = {0},
                                        log::EventId last = {INT64_MAX});

// Requires the lock on the relay's parked events.
void remove_parked(int relay_id, const std::vector<log::EventId> &ids);

} // namespace outbox::relay
