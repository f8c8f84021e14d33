// A notice about columns that make every event of a table very large. It reads only a sample, so its cost does not grow
// with the table. Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// It reads a few pages of the table, and reports only columns whose statistics pg_stats would show to the current user.
void advise_on_large_columns(const Rule &rule);

} // namespace outbox::capture
