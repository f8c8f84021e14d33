// Checks of lists that wait for the commit, because a migration needs several commands to get from one valid state to
// the next. Server regime.
#pragma once

#include "capture/catalog/stored_rule.hpp"

namespace outbox::capture {

// A key has changed its type on one side of a list. The commit is refused unless the other side has followed.
void check_key_types_at_commit(const Rule &rule);

// The list's table was renamed, moved or dropped. The commit is refused if another table has taken its name and no list
// reads that one, because its changes would silently make no events.
void check_replacement_at_commit(const Rule &rule, const ListRule &list);

} // namespace outbox::capture
