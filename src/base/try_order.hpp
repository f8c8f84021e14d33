// What a consumer's lane or an inbox tries next. Both find their parked events by queries. Plain data.
//
// Normally the event that has been due the longest goes first. After a failure, retries and untried events take the
// turns that FailurePolicy gives them. A turn lasts until a success, and at least as long as the failure took, so slow
// failures leave half of the time to the other keys. Untried events then come newest first.
#pragma once

#include "base/failure_policy.hpp"

#include <algorithm>

namespace outbox {

using Try = FailurePolicy::Try;

class TryOrder {
  public:
    using Time = FailurePolicy::Time;

    // Of next_attempt_at, including both ends.
    struct Range {
        Time from{std::chrono::seconds(1)}; // Time{} would be null in a query
        Time until = Time::max();
    };

    static std::array<Try, 2> turns(const FailurePolicy &policy)
    {
        return {policy.turn(), policy.turn() == Try::first ? Try::retry : Try::first};
    }

    void failed(Time began, Time now)
    {
        failed_at_ = now;
        turn_ends_at_ = now + std::max<Time::duration>(now - began, shortest_turn);
    }
    bool is_within_turn(Time now) const { return failed_at_ <= now && now < turn_ends_at_; }
    bool takes_turns(const FailurePolicy &policy, Time now) const
    {
        return policy.is_backing_off() || is_within_turn(now) ||
               (failed_at_ != Time{} && failed_at_ >= policy.succeeded_at());
    }

    // Where the due events of a kind are. Both kinds share an index, so a search without these bounds would pass over
    // all events of the other kind each time. They are dropped now and then, in case the clock has been set back.
    Range range(Try kind, Time now)
    {
        if (now < widened_at_ || now - widened_at_ > FailurePolicy::longest_probe_wait) {
            untried_ = retries_ = {};
            widened_at_ = now;
        }
        const Range &known = kind == Try::first ? untried_ : retries_;
        return {known.from, std::min(known.until, now)};
    }
    // `due_at` is that of the newest untried event, or of the oldest retry.
    void found(Try kind, Time due_at) { (kind == Try::first ? untried_.until : retries_.from) = due_at; }
    void found_none(Try kind, Time now) { kind == Try::first ? untried_ = {now, now} : retries_ = {.from = now}; }
    void nothing_is_parked(Time now)
    {
        *this = {};
        widened_at_ = now;
        found_none(Try::first, now);
    }
    // An untried event may have become the first of its key.
    void expect_untried() { untried_.until = Time::max(); }

  private:
    static constexpr std::chrono::milliseconds shortest_turn{100};

    Time failed_at_{};
    Time turn_ends_at_{};
    Time widened_at_{};
    Range untried_;
    Range retries_;
};

} // namespace outbox
