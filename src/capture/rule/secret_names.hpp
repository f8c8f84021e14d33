// Guesses from names and types which columns hold passwords, keys and tokens. Server regime.
#pragma once

#include "pg/postgres.hpp"

#include <string_view>

namespace outbox::capture {

// In lowercase, with an underscore before and after each word: "apiKeyHash" becomes "_api_key_hash_".
std::string_view words_of(std::string_view name);

bool looks_secret(Oid table, const char *column);

} // namespace outbox::capture
