// Messages, and what a broker is told, are UTF-8, whatever the database's encoding is.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::pg {

// These two convert events and errors, which must not hold a lane for ever because of one byte. So a character without
// an equivalent becomes U+FFFD in UTF-8, and a question mark in the database. They return the text itself if it needs
// no conversion, and otherwise a copy in CurrentMemoryContext. Server regime, inside a transaction.
std::string_view to_utf8(std::string_view text);
std::string_view from_utf8(std::string_view text);

// The server's own conversion, for names, options and secrets, which must not be changed. It throws pg::Error instead
// (C++ regime, inside a transaction).
std::string utf8(const std::string &text);

// What is no UTF-8 becomes question marks, in place. It converts nothing, and so needs no transaction.
void make_utf8(char *text);

} // namespace outbox::pg
