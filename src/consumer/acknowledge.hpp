// How a client ends its batch, and what it is warned of. C++ regime.
#pragma once

#include "consumer/outcome.hpp"

namespace outbox::consumer {

// Returns the number of acknowledged events. Throws pg::Error.
std::size_t ack_events(const std::string &relay, const NamedEvents &named);

// A client that gets no rows has no reason to acknowledge anything, so events that its query hides would stall the
// lane. The commit of its transaction block therefore counts as an empty ack_events(). Call this for each new batch.
void end_at_commit_if_hidden(const Batch &batch);

} // namespace outbox::consumer
