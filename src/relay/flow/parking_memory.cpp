// Which parked events have an entry in memory. The others are only rows of the table, until RetrySource brings them
// back.
//
// A key's entries are always its oldest events. If it may have further rows, it has_more, and its new events join
// those. A key that is unknown here has either no rows, or all of them on disk. Only the table can tell, so a key stays
// known while it has a claim: that claim may have to be parked at any time. No older event of its key is on disk then.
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

void Parking::put_new_behind(const Event &event, WallTime now)
{
    put_behind(event, now);
    if (const Key *key = event.key ? &keys_.at(*event.key) : nullptr;
        key && key->has_more && *key->ids.rbegin() == event.id)
        evict(event.id); // it must not overtake the rows on disk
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

// The tenants with the most keys lose those that have been here the longest.
void Parking::evict_keys(std::vector<log::EventId> heads, std::size_t target)
{
    std::ranges::sort(heads, std::greater(), [&](log::EventId id) { return entries_.at(id).arrival; });
    std::unordered_map<std::uint32_t, std::size_t> counts;
    std::vector<std::pair<std::size_t, log::EventId>> ranked; // by the number of its tenant's newer keys
    ranked.reserve(heads.size());
    for (const log::EventId id : heads)
        ranked.emplace_back(counts[entries_.at(id).origin.tenant]++, id);
    std::ranges::sort(ranked, std::greater());
    for (const auto &[rank, id] : ranked) {
        const Entry &entry = entries_.at(id);
        if (entries_.size() <= target)
            return;
        if (circuits_.is_last_failure(*entry.route->name, id))
            continue;
        const OrderingKey key = entry.key;
        evict(id);
        if (key)
            end_rows(*key, false);
    }
}

// It makes room for a tenth of the limit, because it reads all entries. Those that wait behind others go first.
void Parking::shed(const Claims &claims)
{
    if (!must_shed())
        return;
    const std::size_t target = rules_.max_entries() - rules_.max_entries() / 10;
    std::vector<log::EventId> followers;
    std::vector<log::EventId> heads;
    for (auto each = entries_.rbegin(); each != entries_.rend() && entries_.size() - followers.size() > target;
         ++each) {
        const auto &[id, entry] = *each;
        if (entry.loaded || id < claims.last_of(entry.key))
            continue;
        if (!is_head(id, entry))
            followers.push_back(id);
        else if (!claims.has_key(entry.key))
            heads.push_back(id);
    }
    for (const log::EventId id : followers)
        evict(id);
    if (entries_.size() > target)
        evict_keys(std::move(heads), target);
    kept_by_shed_ = entries_.size();
}

} // namespace outbox::relay
