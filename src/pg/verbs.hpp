// The functions that hints, traces and details recommend for a destination. They name the current function, which the
// operator role can call, unless the catalog is too old to have it. C++ regime, inside a transaction.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace outbox::pg {

// Only relays can be retried and skipped in an older catalog, and a pull can only be resumed.
enum class Verb : std::uint8_t { resume, retry, skip, resend, discard };

// Returns a name such as "outbox.resend()". `kind` is relay, webhook, inbox or pull.
std::string function_for(Verb verb, std::string_view kind = "relay");

// The hint for a message that reports dead letters.
std::string hint_for_dead_letters(std::string_view kind = "relay");

} // namespace outbox::pg
