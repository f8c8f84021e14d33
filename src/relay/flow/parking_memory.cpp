// Which parked events have an entry in memory. The others are only rows of the table, until RetrySource brings them
// back.
//
// A key's entries are always its oldest events. If it may have further rows, it has_more, and its new events join
// those. A key that is unknown here has either no rows, or all of them on disk. Only the table can tell, so a key stays
// known while it has a claim: that claim may have to be parked at any time.
#include "relay/flow/parking.hpp"

#include <algorithm>

namespace outbox::relay {

void Parking::note_rows_on_disk(std::size_t rows)
{
    has_rows_on_disk_ = true;
    on_disk_ += rows;
    for (auto &[hash, key] : keys_)
        key.has_more = true;
}

void Parking::note_all_in_memory()
{
    has_rows_on_disk_ = false;
    on_disk_ = 0;
    size_at_delivery_ = std::min(size_at_delivery_, size());
}

void Parking::expect_rows(std::uint64_t key)
{
    Key &queue = keys_[key];
    queue.has_more = true;
    if (queue.ids.empty())
        wanted_keys_.insert(key);
}

// Unlike restore(), this says nothing about the row's route, which may have recovered since. An untried row queues
// behind those that are due already.
void Parking::take_from_disk(const ParkedRow &row, WallTime now)
{
    if (contains(row.id))
        return;
    on_disk_ -= on_disk_ > 0 ? 1 : 0;
    Entry &entry = insert(row);
    if (is_head(row.id, entry))
        schedule(row.id, entry, now);
    if (entry.scheduled && entry.due == WallTime::min()) {
        unschedule(row.id, entry);
        schedule_at(row.id, entry, now);
    }
}

void Parking::end_rows(std::uint64_t key, bool has_more)
{
    wanted_keys_.erase(key);
    const auto found = keys_.find(key);
    if (found != keys_.end() && found->second.ids.empty())
        keys_.erase(found);
    else if (found != keys_.end())
        found->second.has_more = has_more;
}

// Requires the last entry of its key.
void Parking::evict(log::EventId id)
{
    if (const OrderingKey key = entries_.at(id).key)
        keys_.at(*key).has_more = true;
    remove_entry(id);
    has_rows_on_disk_ = true;
    ++on_disk_;
    ++evictions_;
}

// It makes room for a tenth of max_parked, because it reads all entries. Those that wait behind others go first. Then
// the tenants with the most keys lose those that have been here the longest.
void Parking::shed(const Claims &claims)
{
    if (!must_shed())
        return;
    const std::size_t target = rules_.max_entries() - rules_.max_entries() / 10;
    std::vector<log::EventId> followers;
    std::vector<std::pair<std::uint64_t, log::EventId>> heads;
    for (auto each = entries_.rbegin(); each != entries_.rend() && entries_.size() - followers.size() > target; ++each)
        if (const auto &[id, entry] = *each; !entry.loaded && !is_head(id, entry))
            followers.push_back(id);
        else if (!entry.loaded && !claims.has_key(entry.key))
            heads.emplace_back(entry.arrival, id);
    for (const log::EventId id : followers)
        evict(id);
    if (entries_.size() > target) {
        std::ranges::sort(heads, std::greater());
        std::unordered_map<std::uint32_t, std::uint64_t> newer_of_tenant;
        for (auto &[rank, id] : heads)
            rank = newer_of_tenant[entries_.at(id).origin.tenant]++;
        std::ranges::sort(heads, std::greater());
    }
    for (auto head = heads.begin(); head != heads.end() && entries_.size() > target; ++head) {
        const Entry &entry = entries_.at(head->second);
        if (circuits_.is_last_failure(*entry.route->name, head->second))
            continue;
        const OrderingKey key = entry.key;
        evict(head->second);
        if (key)
            end_rows(*key, false);
    }
    kept_by_shed_ = entries_.size();
}

} // namespace outbox::relay
