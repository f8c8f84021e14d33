#include "base/failure_policy.hpp"

#include <algorithm>
#include <tuple>

namespace outbox {

namespace {

constexpr std::chrono::seconds shortest_probe_wait{1};
constexpr std::chrono::milliseconds time_before_backoff{500};
constexpr std::chrono::seconds success_lifetime{45};
// A night in which only a bad tenant writes must not excuse its events for all of the next day.
constexpr std::int64_t most_arrears = 1000;
constexpr int most_spread = 8;
// Even if nine in ten tries fail, so many retries in a row rarely do. This bounds the extra tries of bad events.
constexpr int most_unlucky_retries = 50;
constexpr std::chrono::minutes bad_luck_memory{10};

std::int64_t to_number(FailurePolicy::Time time)
{
    return time.time_since_epoch().count();
}

std::int64_t to_number(std::integral auto value)
{
    return static_cast<std::int64_t>(value);
}

void assign(FailurePolicy::Time &time, std::int64_t number)
{
    time = FailurePolicy::Time(std::chrono::microseconds(number));
}

template <std::integral T>
void assign(T &value, std::int64_t number)
{
    value = static_cast<T>(number);
}

} // namespace

std::chrono::seconds retry_delay(int failed_attempts)
{
    const int doublings = std::clamp(failed_attempts - 1, 0, 16); // more would overflow, and change nothing
    return std::min(std::chrono::seconds(1 << doublings), longest_retry_delay);
}

// Decides as the table in docs/reference/retries.md does.
Fault FailurePolicy::failed(const Failure &failure, Time now)
{
    note_try(failure, now);
    if (failure.is_own_fault)
        return Fault::event;
    note_key(failure);

    // A success expires as evidence against several keys, or one lucky call would let them all die. That does not apply
    // to a full inbox, in which nothing could succeed until these events are dead.
    const bool has_evidence = now - succeeded_at_ < success_lifetime || failure.is_inbox_full;
    const bool is_spared = mostly_fails() && !failure.keeps_schedule;

    // Others have kept succeeding since this event began to fail. A bad tenant keeps adding new failures between their
    // successes, which must not shield its old events.
    const bool is_long_passed =
        failure.first_failed_at != Time{} && succeeded_at_ - failure.first_failed_at > success_lifetime;
    if (is_long_passed && has_new_failure_ && has_evidence && !is_spared && !is_backing_off_)
        return Fault::event;

    // Another event has succeeded since each of the failing ones began to fail.
    const bool is_passed =
        (!has_new_failure_ && (keys_ == 1 || has_evidence)) || (is_long_passed && failure.is_inbox_full);
    if (is_passed && (keys_ == 1 || !is_spared)) {
        if (is_outage())
            forget_failures();
        return Fault::event;
    }

    // Only one key has failed, and nothing has succeeded since.
    if (failing_since_ == Time{})
        failing_since_ = now;
    if (keys_ == 1 && !is_outage())
        return Fault::unknown;

    // Several have. Spared events count toward the backoff too, or their extra tries would flood the destination.
    note_outage(now);
    return is_passed ? Fault::event : Fault::destination;
}

void FailurePolicy::note_try(const Failure &failure, Time now)
{
    for (Time *time : {&succeeded_at_, &failing_since_, &outage_since_, &unhindered_since_, &first_try_failed_at_,
                       &retry_failed_at_, &retry_succeeded_at_})
        *time = std::min(*time, now); // the clock may have been set back
    const bool is_first_try = failure.first_failed_at == Time{};
    (is_first_try ? first_try_failed_at_ : retry_failed_at_) = now;
    if (is_first_try) {
        probes_oldest_ = is_backing_off_ && !probes_oldest_;
    } else if (failure.first_failed_at < now) {
        failed_retries_ += failed_retries_ < most_unlucky_retries ? 1 : 0;
        note_failing_key(failure.key);
    }
}

// A key counts even if its event is then blamed: an outage often begins with some calls still succeeding.
void FailurePolicy::note_key(const Failure &failure)
{
    const bool is_first_try = failure.first_failed_at == Time{};
    const bool is_other_key = std::exchange(lacks_last_key_, false)
                                  ? is_first_try || failure.first_failed_at > failing_since_
                                  : failure.key != last_key_;
    if (keys_ == 0 || (keys_ == 1 && is_other_key))
        ++keys_;
    last_key_ = failure.key;
    has_new_failure_ |= is_first_try || failure.first_failed_at >= succeeded_at_;
}

// A few bad events in a row are common, and must not slow a busy route down.
void FailurePolicy::note_outage(Time now)
{
    begin_outage(now);
    is_backing_off_ =
        is_backing_off_ || ++failures_ >= failures_before_backoff || now - unhindered_since_ >= time_before_backoff;
}

// One bad event on a busy key causes arrears too. The spread tells that from several keys that keep failing: it rises
// when the retries of different keys fail in turn, and falls when one key's fail in a row, or when a retry succeeds.
void FailurePolicy::note_failing_key(std::uint64_t key)
{
    key |= 1ULL << 63; // 0 is no key
    const int change = failing_key_ != 0 && failing_key_ != key ? 2 : -1;
    spread_ = static_cast<std::uint8_t>(std::clamp(spread_ + change, 0, most_spread));
    failing_key_ = key;
}

bool FailurePolicy::has_recovered_lately(Time now) const
{
    return now - retry_succeeded_at_ < bad_luck_memory;
}

bool FailurePolicy::grants_extra_try(const Failure &failure, Time now) const
{
    const bool may_be_unlucky = has_recovered_lately(now) && failed_retries_ < most_unlucky_retries &&
                                now - failure.first_failed_at < longest_bad_luck;
    return (mostly_fails() || may_be_unlucky) && !failure.keeps_schedule;
}

void Arrears::count(std::int64_t now_waiting, std::int64_t delivered, Time now)
{
    now_waiting = std::max<std::int64_t>(now_waiting, 0); // a caller that adds up changes may have missed some
    if (!std::exchange(has_counted, true))
        waiting = now_waiting - 1; // all but the event that has just failed
    const std::int64_t sum = events + now_waiting - std::exchange(waiting, now_waiting) - delivered;
    events = static_cast<std::int16_t>(std::clamp<std::int64_t>(sum, 0, std::min(waiting, most_arrears)));
    if (events == 0 || since == Time{} || since > now)
        since = events == 0 ? Time{} : now;
}

void FailurePolicy::count(std::int64_t waiting, std::int64_t delivered, Time now)
{
    arrears_.count(waiting, delivered, now);
    if (arrears_.events == 0)
        failing_key_ = spread_ = 0;
}

bool FailurePolicy::retry_succeeded(Time now)
{
    failed_retries_ = 0;
    spread_ = static_cast<std::uint8_t>(std::max(spread_ - most_spread / 2, 0));
    return now - std::exchange(retry_succeeded_at_, now) >= bad_luck_memory;
}

void FailurePolicy::begin_outage(Time now)
{
    if (is_outage())
        return;
    if (failing_since_ == Time{})
        failing_since_ = now;
    outage_since_ = unhindered_since_ = now;
    failures_ = keys_ > 1 ? 1 : 0;
}

void FailurePolicy::back_off(Time now)
{
    begin_outage(now);
    is_backing_off_ = has_new_failure_ = true;
}

void FailurePolicy::succeeded(Time now)
{
    succeeded_at_ = now;
    forget_failures();
}

void FailurePolicy::forget_failures()
{
    failing_since_ = outage_since_ = {};
    keys_ = failures_ = 0;
    is_backing_off_ = has_new_failure_ = lacks_last_key_ = false;
}

void FailurePolicy::resume_calls(Time now)
{
    unhindered_since_ = now;
    failures_ = 0;
    is_backing_off_ = false;
}

// Each kind of probe has its own timer, so the first new event after a quiet hour does not wait for the next retry.
FailurePolicy::Time FailurePolicy::next_try(Try kind, Time now, SearchPace pace) const
{
    const Time last = std::max(first_try_failed_at_, retry_failed_at_);
    if (!is_backing_off_ || last > now)
        return now;
    const bool is_searching = last - outage_since_ < search_time;
    const Time earliest = last + (is_searching ? pace : shortest_probe_wait);
    if (kind == Try::first)
        return earliest;
    const Time retried_at = std::max(retry_failed_at_, unhindered_since_);
    const Time::duration wait = (retried_at - unhindered_since_) / 2;
    return std::max(earliest, retried_at + std::clamp<Time::duration>(wait, shortest_probe_wait, longest_probe_wait));
}

FailurePolicy::Time FailurePolicy::next_costly_try() const
{
    const Time last = std::max({first_try_failed_at_, retry_failed_at_, unhindered_since_});
    return last + std::min<Time::duration>(last - unhindered_since_ + shortest_probe_wait, longest_probe_wait);
}

auto FailurePolicy::members(auto &policy)
{
    return std::tie(policy.succeeded_at_, policy.failing_since_, policy.outage_since_, policy.unhindered_since_,
                    policy.first_try_failed_at_, policy.retry_failed_at_, policy.last_key_, policy.keys_,
                    policy.failures_, policy.is_backing_off_, policy.has_new_failure_, policy.arrears_.since,
                    policy.retry_succeeded_at_, policy.failing_key_, policy.arrears_.waiting, policy.arrears_.events,
                    policy.spread_, policy.failed_retries_, policy.probes_oldest_, policy.lacks_last_key_,
                    policy.arrears_.has_counted);
}

std::vector<std::int64_t> FailurePolicy::save() const
{
    return std::apply([](auto... member) { return std::vector{to_number(member)...}; }, members(*this));
}

FailurePolicy FailurePolicy::load(std::span<const std::int64_t> numbers)
{
    FailurePolicy policy;
    auto next = numbers.begin();
    std::apply([&](auto &...member) { (assign(member, next == numbers.end() ? 0 : *next++), ...); }, members(policy));
    return policy;
}

// A route that does not fail has had a success since each of its failures.
FailurePolicy FailurePolicy::from_times(Time failing_since, Time outage_since, Time probed_at, Time now)
{
    FailurePolicy policy;
    if (failing_since == Time{}) {
        policy.succeeded_at_ = now;
        return policy;
    }
    policy.failing_since_ = policy.first_try_failed_at_ = failing_since;
    policy.outage_since_ = policy.unhindered_since_ = outage_since;
    policy.retry_failed_at_ = probed_at;
    policy.keys_ = outage_since == Time{} ? 1 : 2;
    policy.has_new_failure_ = policy.lacks_last_key_ = true;
    policy.is_backing_off_ = probed_at != Time{};
    return policy;
}

// A low limit must not make a short outage deadly, so it applies only to failures that are the event's own.
AttemptLimit::Verdict AttemptLimit::after_failure(int attempts, Fault fault, bool has_extra_try) const
{
    if (fault == Fault::destination)
        return {std::max(attempts, 1), false, retry_delay(1)};
    const bool is_last =
        attempts + 1 >= (fault == Fault::event ? max_attempts : std::max(max_attempts, default_attempts));
    const std::chrono::seconds delay = retry_delay(attempts + 1);
    if (has_extra_try && (is_last || delay > FailurePolicy::longest_probe_wait))
        return {std::max(attempts, 1), false, std::min(delay, FailurePolicy::longest_probe_wait)};
    return {attempts + 1, is_last, delay};
}

} // namespace outbox
