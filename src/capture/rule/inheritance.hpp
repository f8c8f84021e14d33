// Unlike a partition, an inheritance child gets no copy of its parent's triggers. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

// Warns of each descendant that is neither tracked nor adopted.
void warn_of_silent_children(Oid parent);

// The same for a table that has just got a parent, if that is tracked or adopted.
void warn_if_silent_child(Oid child, Oid parent);

} // namespace outbox::capture
