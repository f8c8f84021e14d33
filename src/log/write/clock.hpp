// The clock that event ids are read from: a hybrid logical clock in microseconds, one for the whole server.
//
// An id is max(last + 1, wall clock), taken by compare-and-swap on one word of shared memory. It never goes
// back while the server runs, however the wall clock is set. Across a restart the word is lost: the first backend that
// writes to a log raises it to the highest id there (write_target.cpp). Raising only ever lifts the word, so it does
// not matter if several do.
#pragma once

#include "log/event.hpp"
#include "pg/shared_area.hpp"

namespace outbox::log {

pg::SharedArea clock_area();

// The next id. Requires a preloaded library, and that the clock was raised (take_id in append.hpp does both).
EventId tick();

// No later id will be `id` or lower.
void raise_clock(EventId id);

// Whether the clock was raised above all ids of a log since the server was started; `event` is its outbox.event. A
// few hundred logs are remembered: of more, some are looked at again.
bool clock_is_above(Oid event);
void note_clock_is_above(Oid event);

} // namespace outbox::log
