// The body of a received message as text. C++ regime, inside a transaction.
#pragma once

#include "transport/incoming.hpp"

namespace outbox::inbox {

// Decompressed, and in the database's encoding. Throws pg::Error, also for text that would grow too much as jsonb.
std::string text_of_body(const transport::Incoming &message);

// Throws the pg::Error that makes a dead letter.
[[noreturn]] void refuse_message(const std::string &cause);

// With one of the server's regular expressions, in any case.
bool matches(const std::string &text, const char *pattern);

} // namespace outbox::inbox
