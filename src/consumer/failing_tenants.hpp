// The tenants whose events keep failing at a consumer's lane. Plain data.
//
// A worker lets the tenants of its due events take turns. No index allows that for a consumer, so its lane first looks
// for the due events of all but these tenants. That only orders the retries: a lost or wrong entry loses no event.
#pragma once

#include "base/retry_pace.hpp"

#include <algorithm>
#include <optional>

namespace outbox::consumer {

// A tenant is the hashtext() of its workspace_id.
class FailingTenants {
  public:
    static constexpr FailurePolicy::Time long_ago{std::chrono::seconds(1)}; // Time{} would be null in a query
    // No event of the other tenants became due earlier, so each search passes over only a few of the failing ones.
    FailurePolicy::Time others_due_from = long_ago;
    // The last batch had only parked events of this tenant, as after its repair.
    std::optional<int> draining;

    // A new tenant replaces the one with the fewest failures. A slow failure counts as several.
    void failed(int tenant, FailurePolicy::Time::duration time)
    {
        auto *entry = std::ranges::find(entries_, tenant, &Entry::tenant);
        if (entry == entries_.end())
            *(entry = std::ranges::min_element(entries_, {}, &Entry::failures)) = {tenant};
        entry->failures = static_cast<int>(std::clamp<std::int64_t>(
            entry->failures + 1 + time / RetryPace::slow_failure, 1, FailurePolicy::failures_before_backoff));
    }

    void succeeded(int tenant)
    {
        auto *entry = std::ranges::find(entries_, tenant, &Entry::tenant);
        if (entry != entries_.end() && std::exchange(entry->failures, 0) == FailurePolicy::failures_before_backoff &&
            !list().empty())
            others_due_from = long_ago; // its events are now among the others
    }

    bool has_failures() const { return std::ranges::any_of(entries_, &Entry::failures); }

    std::vector<int> list() const
    {
        std::vector<int> tenants;
        for (const auto &[tenant, failures] : entries_)
            if (failures == FailurePolicy::failures_before_backoff)
                tenants.push_back(tenant);
        return tenants;
    }

  private:
    struct Entry {
        int tenant = 0;
        int failures = 0; // in a row
    };
    std::array<Entry, 8> entries_;
};

} // namespace outbox::consumer
