// The SQL of a rule as the server's scanner splits it, so that strings and comments are never taken for names.
// Server regime.
#pragma once

#include "pg/postgres.hpp"

#include <span>

namespace outbox::capture {

struct Token {
    std::string_view text; // points into the SQL
    const char *name;      // of an identifier or keyword, unquoted and case-folded; otherwise null

    bool is_name(const char *wanted) const { return name != nullptr && strcmp(name, wanted) == 0; }
    bool is_row() const { return text.front() == '$' && text.back() != '$'; } // $1 or $2
};

// Allocates in the current memory context. Stops at a lexical error, which compiling the SQL reports.
std::span<const Token> tokens_of(const char *sql);

// A copy of the SQL in which the token is replaced.
const char *replace_token(const char *sql, const Token &token, const char *replacement);

} // namespace outbox::capture
