// Decides whose fault a failure is, and how often a failing destination is called. Every kind of destination uses it,
// with one policy for each route: a routing key, a handler's or consumer's lane, an inbox or a webhook. Plain C++; it
// reads no clock. Its state may be copied to shared memory, and all zeros mean that nothing has failed.
//
// An ordinary error does not say whether the event or the destination has caused it, so the other events decide:
//
//   - If this event fails again although another has just succeeded, the fault is the event's.
//   - If events of several keys have failed since the last success, the destination has an outage. No event dies then.
//   - If only one key has failed, the fault is unknown, and the caller applies its own rule.
//
// When an outage persists, the route backs off: it is called with one probe at a time, until one succeeds. A run of bad
// events looks the same, so events that were never tried are probed far more often than those that have failed.
// A probe must be the oldest undelivered event of its key. Of the untried keys, it should take the newest, because that
// is the likeliest to lie beyond the run.
#pragma once

#include <array>
#include <chrono>
#include <cstdint>

namespace outbox {

// With it, the default of 20 attempts takes about an hour.
inline constexpr std::chrono::seconds longest_retry_delay{300};

// It starts at a second, because most failures pass quickly, and doubles with each failed attempt.
std::chrono::seconds retry_delay(int failed_attempts);

enum class Fault : std::uint8_t { event, unknown, destination };

// How often a route that backs off may be probed with untried events.
struct SearchPace {
    std::chrono::milliseconds at_first{10}; // between two probes, during FailurePolicy::search_time
    std::chrono::milliseconds later{2'000};
};

class FailurePolicy {
  public:
    using Time = std::chrono::sys_time<std::chrono::microseconds>; // Time{} is "never"
    enum class Try : std::uint8_t { first, retry };

    struct Failure {
        std::uint64_t key;         // an event without an ordering key uses its ID
        Time first_failed_at{};    // of this event; Time{} if this is its first failure
        bool is_lane_full = false; // so it reads no new events
        bool is_own_fault = false; // the caller knows that the event is at fault, so this only ends a turn
    };

    static constexpr int failures_before_backoff = 20;
    static constexpr std::chrono::seconds search_time{45};
    static constexpr std::chrono::seconds longest_probe_wait{30}; // also the longest that a recovery goes unnoticed

    Fault failed(const Failure &failure, Time now);
    // The caller knows that the destination is at fault. It still reports the failure itself.
    void begin_outage(Time now);
    // The same, and the route backs off immediately.
    void back_off(Time now);
    void succeeded(Time now);
    // No event that has failed is left.
    void forget_failures();
    // An operator has asked for retries, or has changed the destination. An outage goes on, but its backoff restarts.
    void resume_calls(Time now);

    bool is_outage() const { return outage_since_ != Time{}; }
    // An event has begun to fail since the last success. Otherwise an outage may be just bad events on a quiet route.
    bool has_new_failure() const { return has_new_failure_; }
    bool is_backing_off() const { return is_backing_off_; }
    // When the route may next be called with such an event. That is `now` or earlier unless it backs off.
    Time next_try(Try kind, Time now, SearchPace pace = {}) const;
    // The same where each failed try does harm, so that both kinds share one doubling wait. Requires a backoff.
    Time next_costly_try() const;
    // What goes first if both kinds are due. They take turns, so that slow failures of one cannot starve the other.
    Try turn() const { return retry_failed_at_ >= first_try_failed_at_ ? Try::first : Try::retry; }

    // The first failure since the last success that was not its event's fault.
    Time failing_since() const { return failing_since_; }
    Time outage_since() const { return outage_since_; }
    Time succeeded_at() const { return succeeded_at_; }

  private:
    Time succeeded_at_{};
    Time failing_since_{};
    Time outage_since_{};
    Time unhindered_since_{}; // in this outage
    Time first_try_failed_at_{};
    Time retry_failed_at_{};
    std::uint64_t last_key_ = 0;
    std::uint8_t keys_ = 0;     // that have failed since the last success, up to 2
    std::uint8_t failures_ = 0; // that count toward failures_before_backoff
    bool is_backing_off_ = false;
    bool has_new_failure_ = false;
};

// What a lane keeps of its policies from one connection, turn or restart to the next, with the longest outage first.
// A lane with a single route uses only the first.
struct RoutePolicy {
    std::uint64_t route = 0; // a hash of its name
    FailurePolicy policy;
};
using RoutePolicies = std::array<RoutePolicy, 8>;

// The attempts of an event at a handler, transform, consumer or inbox.
struct AttemptLimit {
    int max_attempts = 20;
    // The user has chosen the limit, so it bounds the calls for an event even in an outage. Each event then keeps its
    // own schedule, and the caller does not back off.
    bool is_strict = false;
    bool operator==(const AttemptLimit &) const = default;

    struct Verdict {
        int attempts;
        bool is_dead;
        std::chrono::seconds delay; // until the event is due again
    };
    // A first failure always counts, which tells consumers and inboxes that the event has been tried.
    Verdict after_failure(int attempts, Fault fault) const;
};

} // namespace outbox
