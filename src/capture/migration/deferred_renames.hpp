// A rule follows the rename of another table only at commit. A migration that swaps in a replacement has reused the old
// name by then, and the rule reads the replacement. Server regime.
#pragma once

#include "capture/catalog/schema_change.hpp"
#include "capture/catalog/stored_rule.hpp"

namespace outbox::capture {

void follow_at_commit(const StoredRule &stored);
// Call for every change. A waiting rule does not compile, so it also follows column renames at commit.
void remember_rename(const SchemaChange &change);

} // namespace outbox::capture
