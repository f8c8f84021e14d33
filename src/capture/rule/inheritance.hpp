// Unlike a partition, an inheritance child gets no copy of its parent's triggers, so its rows are no part of what its
// parent's rule captures. The exception is a chunk of a hypertable (hypertable.hpp). Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/pg_list.h"
}

namespace outbox::capture {

// Whether a trigger of the table calls this function of the extension.
bool has_trigger_of(Oid table, const char *function_name);

// True for a partitioned table and a hypertable.
bool captures_children(Oid table);

// The OIDs of the table, and of the descendants that its triggers are copied to. Those are locked with AccessShareLock.
List *captured_tables(Oid table);

// Whether the table or one of those descendants has a row now. What cannot be read cheaply, such as a view, may have
// one.
bool has_rows(Oid table);

// Warns of each descendant that is neither tracked nor adopted.
void warn_of_silent_children(Oid parent);

// Warns if a table has just got a parent that is tracked or adopted, or that holds a list.
void warn_if_silent_child(Oid child, Oid parent);

// Warns if the table has children that the function, such as "outbox.backfill()", does not read.
void warn_of_unread_children(Oid parent, const char *function);

// Warns if the table of a list has children, because their rows are not in the list.
void warn_of_unlisted_children(Oid parent, const char *list);

} // namespace outbox::capture
