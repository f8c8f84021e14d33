// How many events a lane has settled for good, by type and by the minute they were captured in, since its last record:
// it goes into outbox.tally with the next one. What is counted here is counted apart from positions, and so
// outbox.verify() can compare the two.
//
// An event counts once: when it was delivered, left out by the filter, or discarded. One that is parked or dead does
// not until it leaves outbox.parked, and then counts with the statement that removes its row.
#pragma once

#include "log/event.hpp"

#include <algorithm>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

namespace outbox::relay {

constexpr std::int64_t id_minute = 60'000'000; // ids are microseconds since 1970

class Tally {
  public:
    void add(log::EventId id, std::string_view event_type)
    {
        const Kind kind{id.value / id_minute, event_type};
        auto found = events_.find(kind);
        if (found == events_.end())
            found = events_.try_emplace({std::get<0>(kind), std::string(event_type)}).first;
        ++found->second;
        ++total_;
        last_ = std::max(last_, id);
    }

    void add(const Tally &more)
    {
        for (const auto &[kind, events] : more.events_)
            events_[kind] += events;
        total_ += more.total_;
        last_ = std::max(last_, more.last_);
    }

    // For traces. It does not count the event.
    void note_discarded(log::EventId id) { discarded_.push_back(id.value); }

    std::int64_t total() const { return total_; }
    // The highest id of them.
    log::EventId last() const { return last_; }

  private:
    using Kind = std::tuple<std::int64_t, std::string_view>;
    struct Less {
        using is_transparent = void; // NOLINT(readability-identifier-naming): the library's name
        static Kind kind(const std::tuple<std::int64_t, std::string> &kept) { return kept; }
        static Kind kind(const Kind &asked) { return asked; }
        template <typename A, typename B>
        bool operator()(const A &a, const B &b) const
        {
            return kind(a) < kind(b);
        }
    };
    std::map<std::tuple<std::int64_t, std::string>, std::int64_t, Less> events_;
    std::int64_t total_ = 0;
    log::EventId last_;
    std::vector<std::int64_t> discarded_;
    friend void record_tally(int relay_id, int lane, const Tally &tally);
};

} // namespace outbox::relay
