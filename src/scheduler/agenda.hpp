// Which part of the scheduled events to scan next. Plain C++. Times of events are microseconds on the wall clock.
//
// A released event leaves a dead entry in the index, which stays for as long as any transaction is older. Scanning from
// the start would pass all of those again and again. So the main scan only moves forward, and two kinds of events are
// fetched from behind it: those whose commit came late, and those whose row was locked. These scans may be long, so
// they take at most a fifth of the time. Nothing announces a rollback, so a locked row is polled.
#pragma once

#include <algorithm>
#include <chrono>
#include <compare>
#include <cstdint>
#include <limits>
#include <optional>
#include <utility>

namespace outbox::scheduler {

using Clock = std::chrono::steady_clock;

inline constexpr std::int64_t lowest = std::numeric_limits<std::int64_t>::min();
inline constexpr std::int64_t highest = std::numeric_limits<std::int64_t>::max();

// In the order of release.
struct Place {
    std::int64_t time;
    std::int64_t number;
    auto operator<=>(const Place &) const = default; // NOLINT(modernize-use-nullptr): a false alarm of clang-tidy 14
};

struct Range {
    Place after;
    std::int64_t until; // the last time that belongs to it
};

inline void extend(std::optional<Range> &range, const Range &more)
{
    range = range ? Range{std::min(range->after, more.after), std::max(range->until, more.until)} : more;
}

// The result of one transaction on a range.
struct Scan {
    std::optional<Place> stopped_after; // none: it has reached the end
    std::optional<Range> locked;
    std::int64_t next_due = highest; // of the first event behind the range, if it has reached the end
};

class Agenda {
  public:
    static constexpr std::chrono::milliseconds lock_poll{100};

    // There may be events that no scan has seen, at that time and at any later one.
    void announce(std::int64_t time)
    {
        if (time == highest)
            return;
        if (!cursor_)
            cursor_ = Place{time, lowest};
        if (Place{time, lowest} < *cursor_)
            extend(late_.waiting, {{time, lowest}, cursor_->time});
        next_due_ = std::min(next_due_, std::max(time, cursor_->time));
    }

    // Calls scan(range) at most once for each kind. If that throws, the range is scanned again later.
    template <typename F>
    void run(std::int64_t wall_now, Clock::time_point now, F &&scan)
    {
        if (cursor_ && wall_now < cursor_->time) { // the clock was set back
            cursor_ = Place{wall_now, lowest};
            next_due_ = wall_now;
        }
        revisit(late_, {}, wall_now, now, scan);
        revisit(locked_, lock_poll, wall_now, now, scan);
        if (!cursor_ || next_due_ > wall_now)
            return;
        const Scan result = scan(Range{*cursor_, wall_now});
        note_locked(result);
        cursor_ = result.stopped_after.value_or(Place{wall_now, highest});
        next_due_ = result.stopped_after ? cursor_->time : result.next_due;
    }

    // Of the main scan.
    std::int64_t next_due() const { return next_due_; }
    // Whether the main scan has stopped in the middle of the events that are due.
    bool is_behind() const { return cursor_ && next_due_ <= cursor_->time; }
    Clock::time_point next_revisit() const { return std::min(late_.ready_at(), locked_.ready_at()); }
    // What a new agenda must be told to continue this one.
    std::int64_t earliest() const { return std::min({next_due_, late_.earliest(), locked_.earliest()}); }

  private:
    struct Revisits {
        std::optional<Range> current;
        std::optional<Range> waiting;
        Clock::time_point began_at;
        Clock::time_point not_before;

        Clock::time_point ready_at() const { return current || waiting ? not_before : Clock::time_point::max(); }
        std::int64_t earliest() const
        {
            return std::min(current ? current->after.time : highest, waiting ? waiting->after.time : highest);
        }
    };

    template <typename F>
    void revisit(Revisits &kind, Clock::duration pause, std::int64_t wall_now, Clock::time_point now, F &scan)
    {
        if (now < kind.ready_at())
            return;
        if (!kind.current) {
            kind.current = std::exchange(kind.waiting, std::nullopt);
            kind.began_at = Clock::now();
        }
        const Scan result = scan(Range{kind.current->after, std::min(kind.current->until, wall_now)});
        note_locked(result);
        if (result.stopped_after) {
            kind.current->after = *result.stopped_after;
            return;
        }
        kind.current.reset();
        const Clock::duration taken = Clock::now() - kind.began_at;
        kind.not_before = now + std::clamp<Clock::duration>(4 * taken, pause, std::chrono::seconds(10));
    }

    void note_locked(const Scan &result)
    {
        if (result.locked)
            extend(locked_.waiting, *result.locked);
    }

    std::optional<Place> cursor_; // of the main scan
    std::int64_t next_due_ = highest;
    Revisits late_;
    Revisits locked_;
};

} // namespace outbox::scheduler
