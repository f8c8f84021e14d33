// Picks out the new events that are worth a probe while a route backs off. Plain data.
//
// If one tenant's events all fail and the others are asleep, the route seems to have an outage. The bad keys may arrive
// faster than probes, so a search in any fixed order would miss a healthy event among them. An event is therefore
// promising if it differs from the rest: it is the first of its tenant or of its type in this outage, or its key has
// recently been delivered. This only orders the probes, so a hash collision or a lost hint loses no event.
#pragma once

#include "base/failure_policy.hpp"

#include <bitset>
#include <string_view>
#include <vector>

namespace outbox {

// Hashes of an event's workspace and type.
struct Origin {
    std::uint32_t tenant = 0;
    std::uint32_t type = 0;

    static Origin of(std::string_view tenant, std::string_view type)
    {
        const std::hash<std::string_view> hash;
        return {static_cast<std::uint32_t>(hash(tenant)), static_cast<std::uint32_t>(hash(type))};
    }
};

class ProbeHints {
  public:
    // Of the promising events that wait for a probe, only so many of the newest keep their precedence.
    static constexpr std::size_t most_waiting = 8;

    template <typename T>
    static void add_waiting(std::vector<T> &promising, T event)
    {
        if (promising.size() == most_waiting)
            promising.erase(promising.begin());
        promising.push_back(event);
    }

    void delivered(std::uint64_t key) { delivered_[key % delivered_.size()] = key; }

    // Call it when an event begins to wait for a route that backs off.
    bool is_promising(std::uint64_t key, Origin origin, const FailurePolicy &policy)
    {
        if (policy.outage_since() > outage_since_) {
            outage_since_ = policy.outage_since();
            seen_.reset();
        }
        // The routes of a lane may have outages at the same time, and each has its own first events.
        const auto route = static_cast<std::uint32_t>(policy.outage_since().time_since_epoch().count());
        const bool has_new_tenant = add(origin.tenant + route);
        const bool has_new_type = add(~origin.type + route);
        return has_new_tenant || has_new_type || delivered_[key % delivered_.size()] == key;
    }

  private:
    // A Bloom filter with two hashes. Returns whether the value is new.
    bool add(std::uint32_t hash)
    {
        const std::size_t one = hash % seen_.size();
        const std::size_t other = hash / seen_.size() % seen_.size();
        const bool is_new = !seen_[one] || !seen_[other];
        seen_.set(one).set(other);
        return is_new;
    }

    std::array<std::uint64_t, 64> delivered_{};
    std::bitset<1024> seen_;
    FailurePolicy::Time outage_since_{};
};

} // namespace outbox
