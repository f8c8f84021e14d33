// Events that are sorted by their places, so that they can be merged with events that are in the order of their
// positions. Server regime. It lives as a RecordSort does.
#pragma once

#include "capture/queue/pending_event.hpp"
#include "capture/queue/record_sort.hpp"

namespace outbox::capture {

class SortedEvents {
  public:
    // Fills an empty record for add().
    static void encode(StringInfo record, const PendingEvent &pending, std::int64_t place);

    void add(std::string_view record) { records_.add(record); }
    void sort() { records_.sort(); }
    // The next event, if its place is lower than the position. It is valid until the next call.
    std::optional<PendingEvent> pop_before(std::int64_t position);

  private:
    RecordSort records_;
    std::span<char> next_;
};

} // namespace outbox::capture
