// Where events are written now, and how: the slice, its columns and indexes, as this backend has cached them.
//
// The cache is dropped by relation-cache invalidation of any of its tables (whoever turns the ring sends one for
// outbox.slice) and made again by the next write. A stale idea of the slice is harmless: readers go over all
// slices, and a slice is truncated only under a lock that conflicts with ours.
#pragma once

#include "log/event_columns.hpp"

extern "C" {
#include "executor/tuptable.h"
#include "nodes/execnodes.h"
#include "utils/rel.h"
}

namespace outbox::log {

struct WriteTarget {
    Oid event;    // outbox.event
    Oid relation; // the slice's table
    std::int16_t slice;
    EventColumns columns;
    TupleTableSlot *slot; // of a private copy of the slice's row type; it forms its heap tuple without a further copy
    text *default_initiator_type;
    int index_count;
    Oid *indexes;
    IndexInfo **index_infos;
};

// The target, from the cache or made now; valid until the next call. The first call in a backend also raises the
// clock to the highest id of this database.
// Errors: object_not_in_prerequisite_state (no extension in this database, or no slice is being written).
const WriteTarget &write_target();

// Opens the slice of the target, and keeps it and its indexes locked until the transaction ends; close it with NoLock.
// The target is as the slice is under that lock.
Relation open_write_target(const WriteTarget **target);

} // namespace outbox::log
