// Which due events stay where they are, because a relay that wants them is near its max_retained. C++ regime.
//
// A relay that is already losing events holds nothing: it may be abandoned, and the other destinations would wait for
// ever. The later events of a held event's ordering key are held too, so that every destination gets them in order.
#pragma once

#include "relay/message/filter.hpp"

#include <cstdint>
#include <set>

namespace outbox::scheduler {

struct FullRelay {
    std::string reason;
    relay::Filter filter;
    bool operator==(const FullRelay &) const = default;
};

// Inside a transaction.
std::vector<FullRelay> load_full_relays();

class HeldEvents {
  public:
    HeldEvents() = default;
    explicit HeldEvents(std::vector<FullRelay> relays) : relays_(std::move(relays)) {}

    // Must see the events in the order of release. It reads only their types and keys.
    bool holds(std::int64_t number, const log::EventView &event);

    const std::vector<FullRelay> &relays() const { return relays_; }
    bool empty() const { return numbers_.empty(); }
    // Looking further would take too much time and memory, so all events wait.
    bool is_full() const { return numbers_.size() >= limit; }
    const std::string &reason() const { return reason_; }

  private:
    static constexpr std::size_t limit = 100'000;

    std::vector<FullRelay> relays_;
    std::set<std::int64_t> numbers_;
    std::set<std::uint64_t> keys_;
    std::string reason_; // of the first event
};

} // namespace outbox::scheduler
