// The order of parked events, decided by queries. C++ regime, as the owner of the log.
//
// The first event of a key, its *head*, has a next_attempt_at unless it is dead. When that is due, the rest of the key
// follows it. So the search for due events never reads those that wait, of which there can be millions. A
// client keeps that invariant for the keys that it changes. After any other change, the keeper restores it.
#pragma once

#include "consumer/shared_lane.hpp"

#include <set>

namespace outbox::consumer {

// Due heads, each followed by the rest of its key. Without a kind, all rows are in the order of their IDs instead.
// The rows have no key. Heads of the tenants in `left_out` (failing_tenants.hpp) are not looked for.
std::vector<relay::ParkedRow> load_due(const ConsumerRelay &relay, int lane, const TryOrder::Search &search,
                                       std::size_t most, const std::vector<int> &left_out);

// Like relay::retry_parked(), but it does not wait for the rows that a client is changing. Returns whether there were
// any.
bool retry_failed(int relay_id);

// If no event of the lane awaits a retry any more, nothing is left that could end its outage.
void forget_settled_failures(const ConsumerRelay &relay, int lane, Failures &failures);

// No event of the lane becomes due between `now` and the result.
Clock::time_point next_due(const ConsumerRelay &relay, int lane, relay::WallTime now);

// Of the lane's events that are parked or blocking. A result below `limit` may be too high.
std::int64_t count_parked(const ConsumerRelay &relay, int lane, std::int64_t limit);

// Each makes the heads due that have no time yet, and returns whether there were any.
bool schedule_heads(int relay_id, const std::set<std::int64_t> &keys);
bool schedule_all_heads(int relay_id);

struct ParkedNeighbors {
    bool is_parked;                          // the event itself, because a user has skipped it
    std::optional<log::EventId> last_of_key; // that is parked or blocking
};
// One answer for each of these events of the log.
std::vector<ParkedNeighbors> find_neighbors(int relay_id, const std::vector<const relay::ParkedRow *> &events);

} // namespace outbox::consumer
