// Keeps the TRUNCATE of one of several tables of an entity type from emptying a mirror (relay/webhook/mirror.hpp). The
// worker cannot find that out later, because the truncated table is often dropped next. Server regime.
#pragma once

#include "log/write/append.hpp"

namespace outbox::capture {

// Adds log::partial_header to the event if it applies, and if a mirror or a tenant may get the event.
void mark_if_partial(Oid truncated_table, log::NewEvent *event);

} // namespace outbox::capture
