#include "worker/commit_wakeup.hpp"

#include "log/event_kind.hpp"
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

    void use_filter(std::size_t hash)
    {
        if (std::exchange(filter_hash_, hash) != hash)
            std::ranges::for_each(kinds_, [](std::atomic<std::uint32_t> &kind) { kind = 0; });
    }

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

    std::size_t filter_hash_;
    std::array<std::atomic<std::uint32_t>, 256> kinds_;
};

IgnoredKinds *ignored; // by lane slot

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

pg::SharedArea ignored_kinds_area()
{
    const auto attach = [](void *memory, bool, LWLockPadded *) { ignored = static_cast<IgnoredKinds *>(memory); };
    return {"outbox_relay ignored kinds", mul_size(sizeof(IgnoredKinds), static_cast<Size>(relay::registry_capacity())),
            attach, 0};
}

void wake_lanes(std::span<const std::uint32_t> kinds)
{
    relay::for_each_slot(relay::WorkerKind::keeper, MyDatabaseId,
                         [](relay::WorkerSlot &entry, int) { notify(entry, true); });
    relay::for_each_slot(relay::WorkerKind::lane, MyDatabaseId, [&](relay::WorkerSlot &entry, int slot) {
        const auto is_ignored = [&](std::uint32_t kind) { return ignored[slot].contains(kind); };
        notify(entry, kinds.empty() || !std::ranges::all_of(kinds, is_ignored));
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

void use_filter(int slot, std::size_t filter_hash)
{
    ignored[slot].use_filter(filter_hash);
}

void ignore_kind(int slot, const log::EventView &event)
{
    ignored[slot].add(log::kind_of(event.event_type, event.entity_type.value_or(""), event.initiator_type));
}

} // namespace outbox::worker
