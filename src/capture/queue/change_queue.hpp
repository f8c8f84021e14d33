// The changes of coalescing rules that wait for the commit.
//
// A trigger may cause an early flush while its statement has changed rows that no trigger has reported yet. A list
// that is read then would show a state that never existed, so its rule's changes are postponed to a later flush.
//
// Server regime. It lives for one transaction.
#pragma once

#include "capture/queue/entity_change.hpp"
#include "capture/queue/record_sort.hpp"
#include "capture/queue/spool.hpp"

namespace outbox::capture {

// True during a flush by a trigger that knows that all earlier changes have been reported. It postpones nothing.
inline bool is_between_statements = false;

struct ChangeQueue {
    Spool fresh;
    Spool postponed;

    bool empty() const { return fresh.count() == 0 && postponed.count() == 0; }
    // Whether take() has anything to do.
    bool has_work() const;
    // Removes the changes that can be merged now, and returns them sorted.
    RecordSort take();
};

} // namespace outbox::capture
