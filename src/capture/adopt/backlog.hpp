// The rows that are pending in an outbox table when it is adopted. Server regime.
#pragma once

#include "capture/adopt/column_map.hpp"

namespace outbox::capture {

struct Backlog {
    Oid table;
    const char *name; // qualified
    TupleDesc columns;
    ColumnMap map;
    List *pending_statuses; // strings
    List *order;            // column names; NIL: the order of insertion is unknown
};

// The column that gives the order of insertion best, as a list; NIL: there is none.
List *insertion_order(Oid table, const ColumnMap &map);

// SQL for the table: two conditions, and the SET list that marks a row.
const char *is_pending(const Backlog &backlog);
const char *has_other_status(const Backlog &backlog); // neither pending nor processed; needs a status column
const char *marker_assignments(const Backlog &backlog);

std::int64_t count_pending(const Backlog &backlog);

// Turns the pending rows into events, and marks them. Returns their number.
std::int64_t carry_over(const Backlog &backlog);

} // namespace outbox::capture
