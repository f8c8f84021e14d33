// Moves due events from outbox.scheduled_event to the log. C++ regime, inside a worker's transaction.
#pragma once

#include "relay/message/filter.hpp"
#include "scheduler/agenda.hpp"

#include <cstdint>
#include <set>

namespace outbox::scheduler {

// Which due events stay where they are, because a relay that wants them is near its max_retained.
//
// A relay that is already losing events holds nothing: it may be abandoned, and the other destinations would wait for
// ever. The later events of a held event's ordering key are held too, so that every destination gets them in order.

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

// Releases the first events of the range, except those that are held. It never waits for a locked row.
// Returns nothing, and changes nothing, if they came with a dump and no destination has been resumed yet. The restore
// may still be loading the relays, and an operator may want to cancel what the original database has released
// meanwhile.
std::optional<Scan> release(const Range &range, HeldEvents &held);

// Whether there are events, or a prepared transaction may add some.
bool has_scheduled_events();

} // namespace outbox::scheduler
