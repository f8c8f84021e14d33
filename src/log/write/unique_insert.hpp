// The usual case of INSERT ... ON CONFLICT DO NOTHING. Like insert.hpp, it does without the executor, the user's
// privileges and BEFORE triggers. Server regime.
#pragma once

#include "pg/postgres.hpp"

#include <span>

namespace outbox::log {

// Inserts a row without nulls into a table of schema outbox, whose only index is its primary key. Returns false if the
// key may exist, or if someone has added an index, a column or an AFTER trigger. The statement must then decide,
// because it waits for the key's other writer and applies the isolation level.
bool try_unique_insert(const char *name, std::span<const Datum> values);

} // namespace outbox::log
