#include "log/read/settled_times.hpp"

#include <algorithm>

namespace outbox::log {

namespace {

constexpr std::int64_t records_at_a_time = 256;

} // namespace

std::optional<std::int64_t> SettledTimes::of(EventId id, std::uint64_t xid)
{
    const auto settles = [&](const Progress &record) { return record.position.has_settled(id, xid); };
    if (!oldest_) {
        auto found = load_(0, 1);
        if (found.empty())
            return std::nullopt;
        oldest_ = std::move(found.front());
    }
    // Was it that record, or one before it? Only the first one of all has none before it.
    if (settles(*oldest_))
        return oldest_->seq == 1 ? std::optional(oldest_->recorded_at) : std::nullopt;
    if (records_.empty() || settles(records_.front()) || !settles(records_.back()))
        look_up(id, xid);
    const auto record = std::find_if(records_.begin(), records_.end(), settles);
    return record == records_.end() ? std::nullopt : std::optional(record->recorded_at);
}

// What is settled stays settled: halves what lies between a record that does not settle it and one that does.
void SettledTimes::look_up(EventId id, std::uint64_t xid)
{
    const bool goes_on = !records_.empty() && !records_.back().position.has_settled(id, xid);
    std::int64_t before = goes_on ? records_.back().seq : oldest_->seq;
    std::int64_t behind = newest_;
    if (goes_on) { // the next one in the log, as a rule
        records_ = load_(before, records_at_a_time);
        if (records_.empty() || records_.back().position.has_settled(id, xid))
            return;
        before = records_.back().seq;
    }
    while (behind - before >= records_at_a_time) {
        const std::int64_t middle = before + (behind - before) / 2;
        const auto record = load_(middle, 1);
        if (record.empty() || record.front().position.has_settled(id, xid))
            behind = middle;
        else
            before = record.front().seq;
    }
    records_ = load_(before, records_at_a_time);
}

} // namespace outbox::log
