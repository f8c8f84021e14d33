// Keeps the events of one row in the order of its changes.
//
// AFTER triggers fire when their statement ends. If a function or trigger changes a row again before that, the trigger
// of the later change fires first. So such an event is held, and all events after it, until the outermost statement
// ends. When the event of the earlier change arrives, it goes directly before the first held event that it should
// precede. No other event changes its place.
//
// Command IDs alone cannot give that place. A BEFORE trigger's statement has a higher one than the statement that fired
// it, and may delete a key before that statement inserts it.
//
// Held events are complete, so neither DDL nor the commit's locks affect them. They spill to disk. Only the index of
// their entities stays in memory, with about 80 bytes for each change that may have overtaken another.
//
// Server regime. It lives for one transaction.
#pragma once

#include "capture/queue/pending_event.hpp"
#include "capture/queue/spool.hpp"

extern "C" {
#include "utils/hsearch.h"
}

namespace outbox::capture {

class HeldEvents {
  public:
    bool empty() const { return in_place.count() == 0 && moved.count() == 0; }

    // Holds a complete event that has its position, or appends it to the log. Returns true if it appended an event.
    bool write(PendingEvent pending);
    // Appends the held events, and returns their number. A snapshot is active.
    std::int64_t release();

    Spool in_place;
    Spool moved;

  private:
    struct Place;
    struct Entity;

    void add_place(std::uint64_t hash, const Place &place);
    std::int64_t first_place(std::uint64_t hash, CommandId since) const;
    std::int64_t place_of(const PendingEvent &pending) const;

    // A rollback to a savepoint leaves the index as it is. Its places stay valid, because an event that is written
    // again has the same position.
    HTAB *entities_ = nullptr;
    MemoryContext index_memory_ = nullptr;
    SubTransactionId indexed_since_ = InvalidSubTransactionId;
    std::int64_t entities_freed_at_ = 0; // the lowest place behind all events of outer statements that free an entity
};

} // namespace outbox::capture
