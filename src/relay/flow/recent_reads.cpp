#include "relay/flow/recent_reads.hpp"

#include <algorithm>
#include <limits>
#include <type_traits>

namespace outbox::relay {

static_assert(std::is_trivially_copyable_v<RecentReads>);

bool RecentReads::Read::covers(log::EventId id, std::uint64_t xid) const
{
    return first <= id && id <= last && xid < xmax &&
           !std::binary_search(running.begin(), running.begin() + running_count, xid);
}

void RecentReads::add(log::EventId first, log::EventId last, const log::Snapshot &visible, std::int64_t now, bool again)
{
    const int times = again ? times_of(first, last) + 1 : 1;
    // What was claimed before has been read again, or is settled.
    if (!again)
        count_ = static_cast<std::uint32_t>(
            std::remove_if(reads_.begin(), reads_.begin() + count_, [](const Read &read) { return read.given_up; }) -
            reads_.begin());
    if (count_ == most_reads)
        join_neighbours(now);
    Read &read = reads_[count_++];
    read = {.first = first, .last = last, .at = now, .xmax = visible.xmax, .times = times};
    read.running_count = static_cast<std::uint32_t>(std::min(visible.xip.size(), most_running));
    std::copy_n(visible.xip.begin(), read.running_count, read.running.begin());
}

void RecentReads::give_up()
{
    for (std::uint32_t i = 0; i < count_; ++i)
        reads_[i].given_up = true;
}

std::optional<RecentReads::Claim> RecentReads::claim_of(log::EventId id, std::uint64_t xid) const
{
    const auto *end = reads_.begin() + count_;
    const auto *read =
        std::find_if(reads_.begin(), end, [&](const Read &each) { return !each.given_up && each.covers(id, xid); });
    return read == end ? std::nullopt : std::optional(Claim{read->at, read->times});
}

// How often some of these events were claimed before.
int RecentReads::times_of(log::EventId first, log::EventId last) const
{
    int times = 0;
    for (std::uint32_t i = 0; i < count_; ++i)
        if (reads_[i].given_up && reads_[i].first <= last && first <= reads_[i].last)
            times = std::max(times, reads_[i].times);
    return times;
}

// Makes one of two neighbours, of one session or both given up: of those where it matters least, for the time between
// them is short beside their age. The later one has seen all that is visible to either.
void RecentReads::join_neighbours(std::int64_t now)
{
    std::uint32_t chosen = 0;
    double least = std::numeric_limits<double>::infinity();
    for (std::uint32_t i = 0; i + 1 < count_; ++i) {
        const Read &later = reads_[i + 1];
        const auto age = static_cast<double>(std::max<std::int64_t>(now - later.at, 1));
        const double matters = static_cast<double>(later.at - reads_[i].at) / age;
        if (later.given_up == reads_[i].given_up && matters < least) {
            least = matters;
            chosen = i;
        }
    }
    const Read &earlier = reads_[chosen];
    Read &joined = reads_[chosen + 1];
    joined.first = std::min(joined.first, earlier.first);
    joined.last = std::max(joined.last, earlier.last);
    joined.times = std::max(joined.times, earlier.times);
    joined.at = earlier.at;
    std::copy(reads_.begin() + chosen + 1, reads_.begin() + count_, reads_.begin() + chosen);
    --count_;
}

} // namespace outbox::relay
