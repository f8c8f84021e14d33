// Where a pull's search for pending rows may start, if a search from the first row is slow. Plain C++; it reads no
// clock.
//
// A search skips every row that was marked or deleted since the oldest snapshot at the source. It cannot just start
// after the last row, because a lower serial number can commit later. But whoever has taken a number keeps a lock on
// the sequence until its transaction ends. So the pull notes the highest number, and then the holders of that lock.
// Once they have all ended, a search sees every row up to that number, and the next one can start at the first that it
// found.
//
// A row can still turn up before the start, for example if it is made pending again. So a full search is repeated, at
// half the rate that polls would have without a start.
#pragma once

#include "pull/poll_schedule.hpp"

#include <limits>
#include <optional>
#include <set>
#include <string>
#include <utility>

namespace outbox::pull {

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
        const std::optional<std::int64_t> highest = sequence.last_value ? sequence.last_value : highest_read_;
        if (highest && start_ && *highest < *start_ - 1)
            start_.reset(); // the sequence was restarted
        if (bound_)
            std::erase_if(bound_->writers,
                          [&](const std::string &writer) { return !sequence.writers.contains(writer); });
        else if (highest && *highest < std::numeric_limits<std::int64_t>::max())
            bound_ = Bound{*highest + 1, sequence.writers};
        if (bound_)
            bound_->is_final = bound_->writers.empty() && !sequence.has_prepared_writer;
    }

    // The lowest number that the next search must find; nullopt: it is a full one.
    std::optional<std::int64_t> start(Time now) const { return now < next_full_search_ ? start_ : std::nullopt; }

    struct Search {
        bool is_full;
        std::chrono::microseconds time;
        std::optional<std::int64_t> first; // the numbers of the rows that it found
        std::optional<std::int64_t> last;
    };

    void note_search(const Search &search, Time now)
    {
        if (search.is_full) {
            pause_before_ = std::exchange(pause_, PollSchedule::pause_for(search.time));
            next_full_search_ = now + std::min(2 * pause_, longest_gap);
        }
        // What was known of the numbers does not hold.
        if (search.first && start_ && *search.first < *start_) {
            highest_read_ = start_ = std::nullopt;
            bound_.reset();
        }
        highest_read_ = std::max(highest_read_, search.last);
        if (!is_slow())
            start_.reset();
        else if (bound_ && bound_->is_final)
            start_ = std::min(bound_->end, search.first.value_or(bound_->end));
        if (bound_ && (bound_->is_final || !is_slow()))
            bound_.reset();
    }

    bool is_known() const { return start_.has_value(); }
    // What polls would pause for without a start. One slow search does not count, because it may have waited for a
    // lock.
    PollSchedule::Milliseconds saved_pause() const
    {
        return start_ ? std::min(pause_, pause_before_) : PollSchedule::Milliseconds(0);
    }

  private:
    static constexpr std::chrono::seconds sequence_interval{1};                        // reading the locks is not free
    static constexpr PollSchedule::Milliseconds longest_gap = std::chrono::minutes(1); // between full searches

    struct Bound {
        std::int64_t end;              // the numbers below it were taken
        std::set<std::string> writers; // that may have one of them, and have not ended
        bool is_final = false;
    };

    bool is_slow() const { return pause_.count() > 0; }

    std::optional<std::int64_t> start_;
    std::optional<std::int64_t> highest_read_;
    std::optional<Bound> bound_;
    PollSchedule::Milliseconds pause_{}; // for the last full search
    PollSchedule::Milliseconds pause_before_{};
    Time next_full_search_{};
    Time sequence_noted_at_{};
};

} // namespace outbox::pull
