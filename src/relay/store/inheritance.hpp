// What the destinations have got from another second server (pull/positions.hpp). A replacement appends each kept
// event once, and a restored server still has old ones. So each lane asks here before it takes a pulled event from the
// log. C++ regime.
//
// Each process has a copy of outbox.inherited_position, which is empty except after such a change of servers. Changes
// of that table are announced like those of relays, and commit before the events that they concern.
#pragma once

#include "log/event.hpp"

#include <string>

namespace outbox::relay {

inline constexpr const char *inherited_error =
    "it was a dead letter on the former second server, or may have expired at the source before that one got it";

// Two columns for a query: a pull that must have its lease before anything is delivered, or else "", and the argument
// of refresh_inheritance().
inline constexpr const char *select_inheritance = R"sql(
    coalesce((SELECT min(name) FROM outbox.awaited_sources), ''),
    coalesce((SELECT string_agg(xmin::text, ' ') FROM outbox.inherited_position WHERE through IS NOT NULL), ''))sql";

// Inside a transaction.
void refresh_inheritance(const std::string &version);

enum class Fate : std::uint8_t { pending, delivered, dead, skipped };
// `destination` is the ID of a relay or webhook.
Fate inherited_fate(const log::EventView &event, std::int64_t destination);

// Whether a relay other than that for webhooks must deliver the event, if its filter passes it. The pull itself stores
// the dead letters of relays.
bool is_owed_to_relay(const log::EventView &event, int relay_id);

} // namespace outbox::relay
