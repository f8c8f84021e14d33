// The body `envelope`: all of an event but its headers, as one JSON object (docs/reference/message-format.md). Plain
// C++.
#pragma once

#include "log/event.hpp"

#include <string>

namespace outbox::relay {

// The bytes that an envelope adds to its payload, if all its IDs are UUIDs and its names are short.
constexpr std::size_t envelope_overhead = 576;

// The payload is in it byte for byte.
void append_envelope(std::string &json, const log::EventView &event);

// With the headers that it was emitted with as its last member: for messages that cannot have those of all their
// events.
void append_envelope_with_headers(std::string &json, const log::EventView &event);

// A handler or transform gets no headers, so its envelope has this member in place of the header outbox-late.
inline void add_late_member(std::string &envelope)
{
    envelope.insert(envelope.rfind('}'), R"(,"late":true)");
}

} // namespace outbox::relay
