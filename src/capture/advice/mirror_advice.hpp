// Warns of commands that change rows without events, because a webhook with the option "mirror" would then keep a stale
// copy. Like all advice, it changes and refuses nothing. Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/nodes.h"
}

namespace outbox::capture {

// Warns if the command adds or removes the rows of a partition, or fills a new column. It is called before the command,
// because afterwards a dropped partition has no parent, and a truncated one no rows.
void warn_of_stale_mirrors(Node *command);

} // namespace outbox::capture
