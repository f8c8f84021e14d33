// Where a new relay begins (C++ regime, inside the transaction that makes it).
#pragma once

#include "log/event.hpp"

#include <string>

namespace outbox::relay {

// The first id of that time. Raises what the server says of a text that is no timestamp.
enum class Future { refused, allowed };
log::EventId first_id_of(const std::string &option, const std::string &time, Future future = Future::refused);

// Records the first position of its lanes. options is the JSON text given to outbox.create_relay, of which "start"
// counts: "now" (the default), "beginning", or a timestamp. Throws pg::Error.
void record_start(int relay_id, int lanes, const std::string &options);

} // namespace outbox::relay
