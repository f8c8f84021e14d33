// Values as people type them, for the options of rules, relays, queues, inboxes and webhooks. Nothing here allocates or
// throws, so both error regimes can use it.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

namespace outbox {

std::string_view trimmed(std::string_view text) noexcept;

// Ignores case and surrounding spaces, and treats - and _ alike.
bool is_keyword(std::string_view text, std::string_view keyword) noexcept;

// true, on, yes, 1 and their opposites, in any case.
std::optional<bool> parse_boolean(std::string_view text) noexcept;

// A whole number of `unit`. If that is a unit of time or size, the text may use others: "1.5s", "1 hour 30 min",
// "10MB". The result is then rounded, but never to zero.
std::optional<std::int64_t> parse_quantity(std::string_view text, std::string_view unit) noexcept;

// An example for a hint, or "" if `unit` has no other units.
std::string_view quantity_example(std::string_view unit) noexcept;

} // namespace outbox
