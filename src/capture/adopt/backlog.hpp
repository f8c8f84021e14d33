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
    const char *order;      // for ORDER BY; null: the order of insertion is unknown
};

// The column that gives the order of insertion best, quoted; null: there is none.
const char *insertion_order(Oid table, const ColumnMap &map);

std::int64_t count_pending(const Backlog &backlog);

// Turns the pending rows into events, and marks them. Returns their number.
std::int64_t carry_over(const Backlog &backlog);

} // namespace outbox::capture
