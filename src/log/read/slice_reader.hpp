// The events of one slice in the order of their ids, a page at a time (C++ regime, inside a transaction).
#pragma once

#include "log/event.hpp"

#include <cstddef>
#include <functional>

namespace outbox::log {

struct SlicePage {
    std::int64_t events;
    EventId last; // of the page, if it has any event
    bool more;    // a limit ended it
};

// Shows the events behind `after`, so many rows and bytes of payload at most; one event always fits. Throws pg::Error,
// and what the sink throws.
SlicePage read_slice(int slice, EventId after, std::int64_t rows, std::size_t bytes,
                     const std::function<void(const EventView &)> &sink);

} // namespace outbox::log
