// When the circuit of a route opens for refusals, and when it is probed. The routes and their events are in
// parking.hpp.
//
// Both limits are shared by all routes of a lane. One full queue on a fanout refuses every route, and each attempt
// leaves a duplicate in the healthy queues, so attempts must not multiply with the number of routes.
#pragma once

#include "relay/flow/parked_row.hpp"

#include <set>

namespace outbox::relay {

// The messages that were refused since their route's last confirm.
class Refusals {
  public:
    static constexpr std::size_t limit = 20;

    // A message is named by its first event and its number of events, so retries count once. At the limit, returns the
    // routes to open.
    std::vector<std::string> add(const std::string &route, log::EventId first, std::size_t events)
    {
        routes_.insert_or_assign({first, events}, route);
        std::vector<std::string> tripped;
        if (routes_.size() >= limit)
            for (auto &[message, name] : std::exchange(routes_, {}))
                tripped.push_back(std::move(name));
        return tripped;
    }

    void confirmed(const std::string &route)
    {
        std::erase_if(routes_, [&](const auto &refused) { return refused.second == route; });
    }

  private:
    std::map<std::pair<log::EventId, std::size_t>, std::string> routes_;
};

// Routes that wait for a probe. One goes per second, plus two for each that succeeds.
class ProbeQueue {
  public:
    static constexpr std::chrono::seconds spacing{1};
    static constexpr std::chrono::seconds longest_wait{30}; // of one route

    void add(WallTime due, const std::string &route) { waiting_.emplace(due, route); }
    void remove(WallTime due, const std::string &route) { waiting_.erase({due, route}); }

    std::optional<WallTime> next_due(WallTime now) const
    {
        if (waiting_.empty())
            return std::nullopt;
        const WallTime due = credit_ > 0 ? waiting_.begin()->first : std::max(waiting_.begin()->first, last_ + spacing);
        return due > now + longest_wait ? now : due; // the clock was set back
    }

    std::optional<std::string> take(WallTime now)
    {
        if (next_due(now).value_or(WallTime::max()) > now)
            return std::nullopt;
        last_ = now;
        credit_ = std::max(credit_ - 1, 0);
        return std::move(waiting_.extract(waiting_.begin()).value().second);
    }

    void succeeded() { credit_ += 2; }
    void failed() { credit_ = 0; }

  private:
    std::set<std::pair<WallTime, std::string>> waiting_;
    WallTime last_{};
    int credit_ = 0;
};

} // namespace outbox::relay
