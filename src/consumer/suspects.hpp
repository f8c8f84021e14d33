// Finds an event that ends every client which receives it. Plain data: it lives in shared memory.
//
// A rollback says nothing about an event, but a client that disconnects with a batch may have died of it. The lane then
// hands out half of that batch at a time, until all of it is acknowledged or one event is left. That event fails after
// three disconnects in a row, because a single one usually has another cause.
#pragma once

#include "log/event.hpp"

#include <algorithm>
#include <cstddef>
#include <optional>

namespace outbox::consumer {

class Suspects {
  public:
    static constexpr int disconnects_to_fail = 3;

    std::size_t batch_limit(std::size_t wanted) const
    {
        return left_ == 0 ? wanted : std::min(wanted, (left_ + 1) / 2);
    }
    std::optional<log::EventId> culprit() const
    {
        return disconnects_ >= disconnects_to_fail ? std::optional(first_) : std::nullopt;
    }

    void disconnected(std::size_t events, log::EventId first)
    {
        disconnects_ = events > 1 ? 0 : first == first_ ? disconnects_ + 1 : 1;
        left_ = events;
        first_ = first;
    }

    void settled(std::size_t events)
    {
        left_ -= std::min(left_, events);
        disconnects_ = 0;
    }

  private:
    std::size_t left_ = 0; // of the lane's next events
    log::EventId first_;
    int disconnects_ = 0;
};

} // namespace outbox::consumer
