// The tables on which a utility statement is about to take ACCESS EXCLUSIVE. Finding them takes no lock.
// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/parsenodes.h"
}

namespace outbox::capture {

// A relation that the statement names. An index stands for its table.
struct Target {
    const RangeVar *name;
    bool with_partitions;
    bool with_parent; // if it is a partition
    bool gets_partition;
    const RangeVar *detached; // null: no partition leaves the table
};

// A list of Target. It reads no catalog. LOCK has none, because it says exactly which locks it wants.
List *exclusive_targets(Node *statement);

// OIDs, with that of the named table first. NIL: there is no such table, or the caller does not own it and must not get
// locks through it.
List *exclusive_tables(const Target &target);

} // namespace outbox::capture
