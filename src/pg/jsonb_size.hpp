// Measures a jsonb value before it is printed. Its stored size is no bound for its text, because a number such as
// 1e100000 takes a few bytes. And the server's function for the text can neither be limited nor cancelled.
//
// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "utils/jsonb.h"
}

namespace outbox::pg {

// A stored value can be larger than its JSON text, as an array of short elements is, but not by this factor.
inline constexpr std::size_t densest_text = 8;

// The digits of a number, or the bytes of a string; otherwise 0.
std::size_t content_size(const JsonbValue &value);

// A lower bound for the size of the text. It stops counting once it is above the limit.
std::size_t least_text_size(Jsonb *json, std::size_t limit);

} // namespace outbox::pg
