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
// A probe must be the oldest undelivered event of its key. Of the untried keys, it takes a promising one
// (probe_hints.hpp), or else the newest and the oldest in turn, because those are the likeliest to lie outside the run.
//
// A single success proves little if most events fail, so the policy also counts. The route's arrears are the events
// that have begun to wait, minus those that were delivered meanwhile. They never fall below zero, so earlier successes
// cannot hide a new incident. While a route has arrears and several keys fail, it "mostly fails": no event dies, and
// monitoring judges it like an outage.
#pragma once

#include <array>
#include <chrono>
#include <concepts>
#include <cstdint>
#include <span>
#include <utility>
#include <vector>

namespace outbox {

// With it, the default of 20 attempts takes about an hour.
inline constexpr std::chrono::seconds longest_retry_delay{300};

// It starts at a second, because most failures pass quickly, and doubles with each failed attempt.
std::chrono::seconds retry_delay(int failed_attempts);

enum class Fault : std::uint8_t { event, unknown, destination };

// Spared events would fill an inbox, which then holds up the healthy ones too. So they use attempts again while there
// is room for those that arrive until they are dead.
inline bool is_crowded(std::integral auto waiting, std::integral auto limit)
{
    return std::cmp_greater_equal(2 * waiting, limit);
}

// The time between two probes with untried events, during FailurePolicy::search_time. Later it is a second.
using SearchPace = std::chrono::milliseconds;
inline constexpr SearchPace default_pace{10};

struct Arrears {
    using Time = std::chrono::sys_time<std::chrono::microseconds>; // Time{} is "never"
    static constexpr int fewest = 3;                               // of a route that mostly fails

    Time since{};
    std::int64_t waiting = 0;
    std::int16_t events = 0;
    bool has_counted = false;

    // Takes how many events wait now, whether they were tried or not, and how many were delivered since the last call.
    // A death counts as -1 delivery, because it must not pay off arrears. Events that waited before the first call are
    // no arrears, because their history is unknown.
    void count(std::int64_t now_waiting, std::int64_t delivered, Time now);
};

class FailurePolicy {
  public:
    using Time = Arrears::Time;
    enum class Try : std::uint8_t { first, retry };

    struct Failure {
        std::uint64_t key = 0;       // an event without an ordering key uses its ID
        Time first_failed_at{};      // of this event; Time{} if this is its first failure
        bool is_inbox_full = false;  // so it takes no new events. It implies keeps_schedule
        bool is_own_fault = false;   // the caller knows that the event is at fault, so this only ends a turn
        bool keeps_schedule = false; // no extra tries: a webhook has its own schedule, or an inbox is_crowded()
    };

    static constexpr int failures_before_backoff = 20;
    static constexpr std::chrono::seconds search_time{45};
    static constexpr std::chrono::seconds longest_probe_wait{30}; // also the longest that a recovery goes unnoticed
    static constexpr std::chrono::hours longest_bad_luck{1};      // of an event

    Fault failed(const Failure &failure, Time now);
    // After failed(): whether the event gets another try within longest_probe_wait, which uses no attempt. It does if
    // the route mostly fails, or if other events have lately succeeded on a retry, so that this one may be unlucky.
    bool grants_extra_try(const Failure &failure, Time now) const;
    // See Arrears::count().
    void count(std::int64_t waiting, std::int64_t delivered, Time now);
    // An event that had failed is delivered. Returns whether that is the first sign of bad luck for some time.
    bool retry_succeeded(Time now);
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
    Time next_try(Try kind, Time now, SearchPace pace = default_pace) const;
    // The same where each failed try does harm, so that both kinds share one doubling wait. Requires a backoff.
    Time next_costly_try() const;
    // What goes first if both kinds are due. They take turns, so that slow failures of one cannot starve the other.
    Try turn() const { return retry_failed_at_ >= first_try_failed_at_ ? Try::first : Try::retry; }
    // Whether the next probe among the untried keys takes the oldest.
    bool probes_oldest() const { return is_backing_off_ && probes_oldest_; }

    // The first failure since the last success that was not its event's fault.
    Time failing_since() const { return failing_since_; }
    Time outage_since() const { return outage_since_; }
    Time succeeded_at() const { return succeeded_at_; }
    bool has_recovered_lately(Time now) const; // a retry has succeeded

    bool mostly_fails() const { return arrears_.events >= Arrears::fewest && spread_ >= least_spread; }
    // Of a route on which a retry has failed during them; 0 otherwise.
    int arrears() const { return failing_key_ == 0 ? 0 : arrears_.events; }
    std::int64_t waiting() const { return arrears_.waiting; }
    Time arrears_since() const { return arrears_.since; }

    // A storage format: new members go to the end. Those that `numbers` lacks stay zero.
    std::vector<std::int64_t> save() const;
    static FailurePolicy load(std::span<const std::int64_t> numbers);
    // For a route of which only these times were stored. Time{}: it does not fail, has no outage, or does not back off.
    static FailurePolicy from_times(Time failing_since, Time outage_since, Time probed_at, Time now);

  private:
    static constexpr int least_spread = 3; // see note_failing_key()

    static auto members(auto &policy);
    void note_try(const Failure &failure, Time now);
    void note_key(const Failure &failure);
    void note_outage(Time now);
    void note_failing_key(std::uint64_t key);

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
    Arrears arrears_;
    Time retry_succeeded_at_{};
    std::uint64_t failing_key_ = 0; // the last one during these arrears
    std::uint8_t spread_ = 0;
    std::uint8_t failed_retries_ = 0; // in a row, up to their limit
    bool probes_oldest_ = false;
    bool lacks_last_key_ = false; // see from_times()
};

// What a lane keeps of its policies from one connection, turn or restart to the next, with the longest outage first.
// A lane with a single route uses only the first.
struct RoutePolicy {
    std::uint64_t route = 0; // a hash of its name
    FailurePolicy policy;
};
using RoutePolicies = std::array<RoutePolicy, 8>;

// The attempts of an event at a relay, consumer or inbox.
struct AttemptLimit {
    static constexpr int default_attempts = 20;
    int max_attempts = default_attempts;

    struct Verdict {
        int attempts;
        bool is_dead;
        std::chrono::seconds delay; // until the event is due again
    };
    // A first failure always counts, which tells consumers and inboxes that the event has been tried.
    Verdict after_failure(int attempts, Fault fault, bool has_extra_try = false) const;
};

} // namespace outbox
