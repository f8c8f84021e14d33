#include "base/failure_policy.hpp"

#include <algorithm>

namespace outbox {

namespace {

constexpr std::chrono::seconds shortest_probe_wait{1};
constexpr std::chrono::milliseconds time_before_backoff{500};
constexpr std::chrono::seconds success_lifetime{45};

} // namespace

std::chrono::seconds retry_delay(int failed_attempts)
{
    const int doublings = std::clamp(failed_attempts - 1, 0, 16); // more would overflow, and change nothing
    return std::min(std::chrono::seconds(1 << doublings), longest_retry_delay);
}

Fault FailurePolicy::failed(const Failure &failure, Time now)
{
    for (Time *time : {&succeeded_at_, &failing_since_, &outage_since_, &unhindered_since_, &first_try_failed_at_,
                       &retry_failed_at_})
        *time = std::min(*time, now); // the clock may have been set back
    (failure.first_failed_at == Time{} ? first_try_failed_at_ : retry_failed_at_) = now;
    if (failure.is_own_fault)
        return Fault::event;

    // A key counts even if its event has been blamed: an outage often begins with some calls still succeeding.
    if (keys_ == 0 || (keys_ == 1 && failure.key != last_key_))
        ++keys_;
    last_key_ = failure.key;
    has_new_failure_ |= failure.first_failed_at == Time{} || failure.first_failed_at >= succeeded_at_;
    // A success expires as evidence against several keys, or one lucky call would let them all die. That does not apply
    // to a full lane, in which nothing could succeed until these events are dead.
    if (!has_new_failure_ && (keys_ == 1 || now - succeeded_at_ < success_lifetime || failure.is_lane_full)) {
        if (is_outage())
            forget_failures();
        return Fault::event;
    }
    if (failing_since_ == Time{})
        failing_since_ = now;
    if (keys_ == 1 && !is_outage())
        return Fault::unknown;

    // A few bad events in a row are common, and must not slow a busy route down.
    begin_outage(now);
    is_backing_off_ =
        is_backing_off_ || ++failures_ >= failures_before_backoff || now - unhindered_since_ >= time_before_backoff;
    return Fault::destination;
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
    is_backing_off_ = has_new_failure_ = false;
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
    const Time earliest = last + (is_searching ? pace.at_first : shortest_probe_wait);
    if (kind == Try::first)
        return is_searching ? earliest : std::max(earliest, first_try_failed_at_ + pace.later);
    const Time retried_at = std::max(retry_failed_at_, unhindered_since_);
    const Time::duration wait = (retried_at - unhindered_since_) / 2;
    return std::max(earliest, retried_at + std::clamp<Time::duration>(wait, shortest_probe_wait, longest_probe_wait));
}

FailurePolicy::Time FailurePolicy::next_costly_try() const
{
    const Time last = std::max({first_try_failed_at_, retry_failed_at_, unhindered_since_});
    return last + std::min<Time::duration>(last - unhindered_since_ + shortest_probe_wait, longest_probe_wait);
}

AttemptLimit::Verdict AttemptLimit::after_failure(int attempts, Fault fault) const
{
    if (fault == Fault::destination && !is_strict)
        return {std::max(attempts, 1), false, retry_delay(1)};
    return {attempts + 1, attempts + 1 >= max_attempts, retry_delay(attempts + 1)};
}

} // namespace outbox
