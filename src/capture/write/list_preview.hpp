// outbox.preview() for a row of a list's table. Server regime.
#pragma once

#include "capture/plan/change.hpp"
#include "log/write/append.hpp"

namespace outbox::capture {

// The events that the change would make for the entities in `parent` that the row refers to.
pg::Vector<log::NewEvent> preview_list_change(Oid parent, Relation table, const RowVersions &rows);

} // namespace outbox::capture
