// Turns the queued changes of coalescing rules into one event per entity. One sort groups the changes by entity, and a
// second puts the events into the order of their first changes. Server regime.
#pragma once

#include "capture/queue/pending_event.hpp"
#include "capture/queue/record_sort.hpp"

namespace outbox::capture {

class MergedEvents {
  public:
    // The entities are locked, and a snapshot is active.
    void build(RecordSort *changes);

    // The next event, if its position is lower. It is valid until the next call.
    std::optional<PendingEvent> pop_before(std::int64_t position);

  private:
    RecordSort events_;
    std::optional<PendingEvent> next_;
};

} // namespace outbox::capture
