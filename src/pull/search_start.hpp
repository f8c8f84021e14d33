// Where a pull's search for pending rows may start, if a search from the first row is slow. Plain C++; it reads no
// clock.
//
// A search skips every row that was marked or deleted since the oldest snapshot at the source. It cannot just start
// after the last row, because a lower serial number can commit later. But a transaction that calls nextval() keeps a
// lock on the sequence until it ends. So the pull notes the highest number, and then the holders of that lock.
// Once they have all ended, a search sees every row up to that number, and the next one can start at the first that it
// found.
//
// An application can also take a number in one transaction, and insert it in a later one. So each search also looks up
// the latest numbers before the start that no row has had. For all else, such as a row that is made pending again, a
// full search is repeated, at half the rate that polls would have without a start.
#pragma once

#include "pull/poll_schedule.hpp"

#include <algorithm>
#include <cstdint>
#include <limits>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

namespace outbox::pull {

// The latest numbers of a sequence that were taken, but that no pulled row has had.

class UnusedNumbers {
  public:
    static constexpr std::int64_t capacity = 1000;

    struct Range {
        std::int64_t first;
        std::int64_t last;
        bool operator==(const Range &) const = default;
    };

    void note_taken_below(std::int64_t end)
    {
        if (end <= highest_)
            return;
        for (std::int64_t number = std::max(highest_ + 1, end - capacity); number < end; ++number)
            numbers_.insert(numbers_.end(), number);
        highest_ = end - 1;
        while (std::ssize(numbers_) > capacity)
            numbers_.erase(numbers_.begin());
    }

    void note_used(std::int64_t number)
    {
        if (number > highest_)
            note_taken_below(number);
        highest_ = std::max(highest_, number);
        numbers_.erase(number);
    }

    std::vector<Range> ranges_below(std::int64_t end) const
    {
        std::vector<Range> ranges;
        for (auto number = numbers_.begin(); number != numbers_.end() && *number < end; ++number)
            if (!ranges.empty() && ranges.back().last + 1 == *number)
                ranges.back().last = *number;
            else
                ranges.push_back({*number, *number});
        return ranges;
    }

  private:
    std::set<std::int64_t> numbers_;
    std::int64_t highest_ = 0; // that is known to be taken
};

struct SequenceState {
    std::optional<std::int64_t> last_value; // nullopt: it may not be read
    std::set<std::string> writers;          // virtual transaction IDs, found after last_value
    bool has_prepared_writer = false;       // PREPARE changes the ID, so it may be any earlier writer
};

class SearchStart {
  public:
    using Time = std::chrono::steady_clock::time_point;

    // Whether to call note_sequence() before the next search.
    bool wants_sequence(Time now) const
    {
        return is_slow() && (!start_ || now - sequence_noted_at_ >= sequence_interval);
    }

    void note_sequence(const SequenceState &sequence, Time now)
    {
        sequence_noted_at_ = now;
        const std::optional<std::int64_t> highest = sequence.last_value ? sequence.last_value : last_read_;
        if (highest && start_ && *highest < *start_ - 1)
            start_.reset(); // the sequence was restarted
        if (bound_)
            std::erase_if(bound_->writers,
                          [&](const std::string &writer) { return !sequence.writers.contains(writer); });
        else if (highest && *highest < no_number)
            bound_ = Bound{*highest + 1, sequence.writers};
        if (bound_)
            bound_->is_final = bound_->writers.empty() && !sequence.has_prepared_writer;
    }

    // The lowest number that the next search must find; nullopt: it is a full one.
    std::optional<std::int64_t> start(Time now) const { return now < next_full_search_ ? start_ : std::nullopt; }

    struct Search {
        bool is_full;
        std::chrono::microseconds time;
        std::vector<std::int64_t> numbers; // of the rows that it found, ascending
    };

    void note_search(const Search &search, Time now)
    {
        if (search.is_full) {
            pause_before_ = std::exchange(pause_, PollSchedule::pause_for(search.time));
            next_full_search_ = now + std::min(2 * pause_, longest_gap);
        }
        const std::int64_t first = search.numbers.empty() ? no_number : search.numbers.front();
        // What was known of the numbers does not hold.
        if (start_ && first < *start_) {
            last_read_ = start_ = std::nullopt;
            bound_.reset();
        }
        for (const std::int64_t number : search.numbers) {
            unused_.note_used(number);
            last_read_ = number;
        }
        if (!is_slow())
            start_.reset();
        else if (bound_ && bound_->is_final)
            start_ = std::min(bound_->end, first);
        if (start_)
            unused_.note_taken_below(*start_);
        if (bound_ && (bound_->is_final || !is_slow()))
            bound_.reset();
    }

    // The first and last numbers of the ranges to look up after a search from the start.
    std::vector<UnusedNumbers::Range> unused_numbers() const { return unused_.ranges_below(start_.value_or(0)); }
    // One of them has a pending row now.
    void move_back(std::int64_t number) { start_ = number; }

    bool is_known() const { return start_.has_value(); }
    // What polls would pause for without a start. One slow search does not count, because it may have waited for a
    // lock.
    PollSchedule::Milliseconds saved_pause() const
    {
        return start_ ? std::min(pause_, pause_before_) : PollSchedule::Milliseconds(0);
    }

  private:
    static constexpr std::int64_t no_number = std::numeric_limits<std::int64_t>::max();
    static constexpr std::chrono::seconds sequence_interval{1};                        // reading the locks is not free
    static constexpr PollSchedule::Milliseconds longest_gap = std::chrono::minutes(1); // between full searches

    struct Bound {
        std::int64_t end;              // the numbers below it were taken
        std::set<std::string> writers; // that may have one of them, and have not ended
        bool is_final = false;
    };

    bool is_slow() const { return pause_.count() > 0; }

    std::optional<std::int64_t> start_;
    std::optional<std::int64_t> last_read_;
    std::optional<Bound> bound_;
    UnusedNumbers unused_;
    PollSchedule::Milliseconds pause_{}; // for the last full search
    PollSchedule::Milliseconds pause_before_{};
    Time next_full_search_{};
    Time sequence_noted_at_{};
};

} // namespace outbox::pull
