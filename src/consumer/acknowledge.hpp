// The ways in which a client ends its batch, and what it is warned of. C++ regime.
#pragma once

#include "consumer/outcome.hpp"

namespace outbox::consumer {

// Each returns the number of acknowledged events. Throws pg::Error.
std::size_t ack_events(const std::string &relay, const NamedEvents &named);
std::size_t ack(const std::string &relay);
std::size_t nack(const std::string &relay, std::string_view event_id, const std::string &utf8_error);

} // namespace outbox::consumer
