// Moves due events from outbox.scheduled_event to the log. C++ regime, inside a worker's transaction.
#pragma once

#include "scheduler/agenda.hpp"
#include "scheduler/held_events.hpp"

namespace outbox::scheduler {

// Releases the first events of the range, except those that are held. It never waits for a locked row.
// Returns nothing, and changes nothing, if they came with a dump and no destination has been resumed yet. The restore
// may still be loading the relays, and an operator may want to cancel what the original database has released
// meanwhile.
std::optional<Scan> release(const Range &range, HeldEvents &held);

// Whether there are events, or a prepared transaction may add some.
bool has_scheduled_events();

} // namespace outbox::scheduler
