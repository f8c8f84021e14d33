// What a consumer's lane or an inbox tries next. Both find their parked events by queries. Plain data.
//
// Normally the event that has been due the longest goes first. After a failure, retries and untried events take the
// turns that FailurePolicy gives them. A turn lasts until a success, and at least as long as the failure took, so slow
// failures leave half of the time to the other keys. Untried events then come newest first. During a backoff, promising
// ones go before them, and every other probe takes the oldest.
#pragma once

#include "base/probe_hints.hpp"

#include <algorithm>
#include <optional>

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

    // What a query looks for. Without a kind, it takes any event.
    struct Search {
        std::optional<Try> kind;
        Range due;
        bool is_newest_first = false;
    };

    // Calls `read` for each kind that may be tried now, until one returns true. Otherwise returns when the backoff
    // allows a kind that it has held back, or Time::max().
    static Time take_turns(const FailurePolicy &policy, SearchPace pace, Time now, const auto &read)
    {
        Time next_probe = Time::max();
        for (const Try kind : {policy.turn(), policy.turn() == Try::first ? Try::retry : Try::first})
            if (const Time allowed_at = policy.next_try(kind, now, pace); allowed_at > now)
                next_probe = std::min(next_probe, allowed_at);
            else if (read(kind))
                break;
        return next_probe;
    }

    // Runs `query`, which takes a Search and returns when its first event became due, and returns whether it found one.
    bool find(Try kind, const FailurePolicy &policy, Time now, const auto &query)
    {
        while (kind == Try::first && promising_count_ > 0)
            if (query(Search{kind, promising_[--promising_count_]}))
                return true;
        const bool is_newest_first = kind == Try::first && !policy.probes_oldest();
        const std::optional<Time> due_at = query(Search{kind, range(kind, now), is_newest_first});
        Range &known = kind == Try::first ? untried_ : retries_;
        if (due_at)
            (is_newest_first ? known.until : known.from) = *due_at;
        else
            known = {now, kind == Try::first ? now : Time::max()};
        return due_at.has_value();
    }

    // A promising event (probe_hints.hpp) has become due within these times.
    void prefer(Range due)
    {
        if (promising_count_ == promising_.size())
            std::shift_left(promising_.begin(), promising_.begin() + promising_count_--, 1);
        promising_[promising_count_++] = due;
    }
    bool has_promising() const { return promising_count_ > 0; }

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

    void nothing_is_parked(Time now)
    {
        *this = {};
        widened_at_ = now;
        untried_ = {now, now};
    }
    // An untried event may have become the first of its key.
    void expect_untried() { untried_.until = Time::max(); }

  private:
    static constexpr std::chrono::milliseconds shortest_turn{100};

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

    Time failed_at_{};
    Time turn_ends_at_{};
    Time widened_at_{};
    Range untried_;
    Range retries_;
    std::array<Range, ProbeHints::most_waiting> promising_;
    std::size_t promising_count_ = 0;
};

} // namespace outbox
