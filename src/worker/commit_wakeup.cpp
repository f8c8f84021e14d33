#include "worker/commit_wakeup.hpp"

#include "base/key_hash.hpp"
#include "worker/registry.hpp"

namespace outbox::worker {

namespace {

// A hash set with one writer. A kind that finds no room near its place is left out, and keeps waking the lane.
class IgnoredKinds {
  public:
    bool contains(std::uint32_t kind) const { return place_of(kind, kind) < kinds_.size(); }

    void add(std::uint32_t kind)
    {
        if (const std::size_t free = contains(kind) ? kinds_.size() : place_of(kind, 0); free < kinds_.size())
            kinds_[free] = kind;
    }

    void clear() { std::ranges::fill(kinds_, 0U); }

  private:
    // Where `value` is among the places that the kind can have; kinds_.size(): nowhere.
    std::size_t place_of(std::uint32_t kind, std::uint32_t value) const
    {
        constexpr std::size_t max_probes = 8;
        for (std::size_t probe = 0; probe < max_probes; ++probe)
            if (const std::size_t place = (kind / 2 + probe) % kinds_.size(); kinds_[place] == value)
                return place;
        return kinds_.size();
    }

    std::array<std::atomic<std::uint32_t>, 256> kinds_;
};

struct LaneInterest {
    std::size_t filter_hash;
    std::atomic<int> lanes;                // of its relay; 0: not known yet
    std::atomic<std::size_t> other_events; // of other lanes, since a commit last woke it
    IgnoredKinds ignored;

    // A lane must not rest far behind the others. outbox.stats() counts only a share of the unread events, and would
    // take the rest for a backlog (stats/backlog.cpp). With the default max_lanes, no share is below this limit.
    bool must_read(std::span<const std::uint64_t> keys, int lane)
    {
        constexpr std::size_t limit = 200;
        if (!has_any_key(keys, lane) && (other_events += keys.size()) < limit)
            return false;
        if (other_events != 0)
            other_events = 0;
        return true;
    }

    bool has_any_key(std::span<const std::uint64_t> keys, int lane) const
    {
        const int count = lanes;
        return count <= 1 || keys.empty() ||
               std::ranges::any_of(keys, [&](std::uint64_t key) { return lane_of_key(key, count) == lane; });
    }

    bool wants_any_kind(std::span<const std::uint32_t> kinds) const
    {
        return kinds.empty() ||
               !std::ranges::all_of(kinds, [this](std::uint32_t kind) { return ignored.contains(kind); });
    }
};

LaneInterest *interests; // by lane slot

void notify(relay::WorkerSlot &entry, bool is_wanted)
{
    if (is_wanted && entry.sleeping.exchange(false)) {
        entry.has_events = true;
        relay::wake_worker(entry);
    } else if (!entry.missed_events) {
        entry.missed_events = true;
    }
}

} // namespace

pg::SharedArea lane_interests_area()
{
    const auto attach = [](void *memory, bool, LWLockPadded *) { interests = static_cast<LaneInterest *>(memory); };
    return {"outbox_relay lane interests",
            mul_size(sizeof(LaneInterest), static_cast<Size>(relay::registry_capacity())), attach, 0};
}

void wake_lanes(std::span<const std::uint32_t> kinds, std::span<const std::uint64_t> keys)
{
    relay::for_each_slot(relay::WorkerKind::keeper, MyDatabaseId,
                         [](relay::WorkerSlot &entry, int) { notify(entry, true); });
    relay::for_each_slot(relay::WorkerKind::lane, MyDatabaseId, [&](relay::WorkerSlot &entry, int slot) {
        LaneInterest &interest = interests[slot];
        notify(entry, interest.wants_any_kind(kinds) && interest.must_read(keys, entry.key.shard));
    });
}

void await_commits()
{
    relay::WorkerSlot &own = relay::own_slot();
    own.has_events = own.missed_events = false;
    own.sleeping = true;
}

void ignore_commits()
{
    relay::WorkerSlot &own = relay::own_slot();
    own.sleeping = false;
    own.has_events = own.missed_events = false;
}

// A consumer has already taken its snapshot. Commits since then were judged by the former interest, which may be that
// of another relay, so the lane has to read once more.
void declare_interest(int slot, std::size_t filter_hash, int lanes)
{
    LaneInterest &interest = interests[slot];
    if (interest.filter_hash == filter_hash && interest.lanes == lanes)
        return;
    interest.filter_hash = filter_hash;
    interest.lanes = lanes;
    interest.ignored.clear();
    notify(relay::lane_entry(slot), true);
}

void ignore_kind(int slot, std::uint32_t kind)
{
    interests[slot].ignored.add(kind);
}

} // namespace outbox::worker
