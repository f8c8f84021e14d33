// Decides which later transactions may be read before the rest of an open window. Plain C++.
//
// A transaction overtakes unless it shares an ordering key with the window, or with a transaction that is held back. An
// event with an entity type but no key, such as that of a TRUNCATE, counts as having every key of that type. The keys
// are in a Bloom filter, so a mistake only holds a transaction back.
//
// The position needs no new field. A transaction that overtakes becomes visible in both of its snapshots. One that is
// held back counts as running in both, so the next window has it. Those of the open window count as running in `done`.
#pragma once

#include "log/read/position.hpp"

#include <map>
#include <set>

namespace outbox::log {

struct EventKey {
    std::uint64_t xid = 0;
    std::optional<std::uint64_t> entity_type; // a hash
    std::optional<std::uint64_t> key;         // a hash that includes the entity type
    std::size_t bytes = 0;                    // of the payload
};

class Overtaking {
  public:
    // In the window and held back, together. Each record of the position lists them.
    static constexpr std::size_t max_transactions = 2000;

    // Of the events that overtake at a time. Beyond that, the largest transactions are held back.
    Overtaking(std::size_t max_events, std::size_t max_bytes) : max_events_(max_events), max_bytes_(max_bytes) {}

    void add_of_window(const EventKey &event);
    void add_later(const EventKey &event);
    bool has_candidates() const { return !candidates_.empty(); }
    // There are too many transactions. The rest of the window must be read in order.
    bool has_failed() const { return window_.size() + held_.size() > max_transactions; }

    // Requires that all events of the window were added, and all later ones that `now` sees. Returns the position after
    // the transactions that may overtake; nullopt: there are none.
    std::optional<Position> decide(const Position &position, const Snapshot &now);

  private:
    struct Candidate {
        std::vector<EventKey> events;
        std::size_t bytes = 0;
    };
    using Candidates = std::map<std::uint64_t, Candidate>;

    void block(const EventKey &event);
    bool is_blocked(const EventKey &event) const;
    Candidates::iterator hold_back(Candidates::iterator candidate);

    std::size_t max_events_;
    std::size_t max_bytes_;
    std::vector<std::uint64_t> filter_; // empty until it has a key
    std::set<std::uint64_t> window_;
    std::set<std::uint64_t> held_;
    Candidates candidates_;
    std::size_t events_ = 0; // of the candidates
    std::size_t bytes_ = 0;
};

} // namespace outbox::log
