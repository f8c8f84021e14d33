#include "consumer/shared_lane.hpp"

#include "pg/transaction_lock.hpp"
#include "relay/lane/lane_keeping.hpp"
#include "relay/store/parked_table.hpp"
#include "stats/lane_stats.hpp"

extern "C" {
#include "catalog/pg_extension.h"
#include "storage/condition_variable.h"
}

namespace outbox::consumer {

namespace {

struct SharedSlot {
    // All clients of a relay wait on that of lane 0. It is never initialized again, because a client may still be
    // waiting when the slot goes to another lane.
    ConditionVariable clients;
    LaneState state;
};

std::span<SharedSlot> shared_slots;

// -1: there is no room.
int take_slot(const ConsumerRelay &relay, int lane)
{
    return relay::take_place({.relay_id = relay.relay_id, .name = relay.name}, lane);
}

// `first` is the slot of lane 0. A slot that is new to the lane gets an empty state.
SharedLane join_clients(int slot, int first)
{
    const SharedLane shared = shared_lane_at(slot);
    if (shared.entry.clients.exchange(&shared_slots[first].clients) == nullptr)
        shared.state = {};
    return shared;
}

} // namespace

pg::SharedArea shared_lanes_area()
{
    const auto attach = [](void *memory, bool is_new, LWLockPadded *) {
        shared_slots = {static_cast<SharedSlot *>(memory), static_cast<std::size_t>(relay::registry_capacity())};
        if (is_new)
            for (SharedSlot &slot : shared_slots)
                ConditionVariableInit(&std::construct_at(&slot)->clients);
    };
    return {"outbox_relay consumers", mul_size(sizeof(SharedSlot), static_cast<Size>(relay::registry_capacity())),
            attach};
}

bool take_slots(const ConsumerRelay &relay)
{
    const relay::RegistryLock lock;
    for (int lane = 0; lane < relay.lanes; ++lane)
        if (take_slot(relay, lane) < 0)
            return false;
    return true;
}

pg::Error no_room_for(const ConsumerRelay &relay)
{
    return {"outbox_relay.max_lanes leaves no room for a lane of relay \"" + relay.name + "\"",
            ERRCODE_CONFIGURATION_LIMIT_EXCEEDED, "Increase the setting, and restart the server."};
}

SharedLane shared_lane(const ConsumerRelay &relay, int lane)
{
    const int first = take_slot(relay, 0);
    const int slot = lane == 0 || first < 0 ? first : take_slot(relay, lane);
    if (slot < 0)
        throw no_room_for(relay);
    return join_clients(slot, first);
}

std::optional<SharedLane> find_shared_lane(const ConsumerRelay &relay, int lane)
{
    const int first = relay::find_lane(MyDatabaseId, relay.relay_id, 0);
    const int slot = lane == 0 ? first : relay::find_lane(MyDatabaseId, relay.relay_id, lane);
    return first < 0 || slot < 0 ? std::nullopt : std::optional(join_clients(slot, first));
}

SharedLane shared_lane_at(int slot)
{
    return {slot, relay::lane_entry(slot), shared_slots[slot].state};
}

Failures failures_of(const SharedLane &lane)
{
    Failures failures{lane.state.history};
    stats::change_entry(lane.slot, [&](const stats::LaneStats &shown) { failures.policy = shown.routes[0].policy; });
    return failures;
}

void share_failures(const SharedLane &lane, const Failures &failures)
{
    lane.state.history = static_cast<const FailureHistory &>(failures);
    stats::change_entry(lane.slot, [&](stats::LaneStats &shown) { shown.routes[0].policy = failures.policy; });
}

void offer(const SharedLane &lane)
{
    lane.entry.sleeping = false;
    relay::wake_worker(lane.entry);
}

void ask_keeper(const SharedLane &lane)
{
    lane.state.needs_keeper = true;
    if (const auto now = Clock::now(); now - lane.state.keeper_asked_at >= std::chrono::seconds(1)) {
        lane.state.keeper_asked_at = now;
        relay::wake_keeper(MyDatabaseId);
    }
}

void reserve_for_keeper(const SharedLane &lane)
{
    if (const auto now = Clock::now(); now - lane.state.reserved_at >= std::chrono::seconds(1)) {
        lane.state.reserved_at = now;
        lane.state.needs_keeper = true;
        relay::wake_keeper(MyDatabaseId);
    }
}

// The keeper may have no process. The limit is well below a call's patience, so the call still finds its events.
bool is_reserved_for_keeper(const SharedLane &lane)
{
    constexpr std::chrono::milliseconds limit{100};
    return lane.state.needs_keeper && lane.entry.client_pid == 0 && Clock::now() - lane.state.reserved_at < limit;
}

// The first is the lock that a lane's worker holds, so a relay can change its kind. DROP EXTENSION begins with the
// last. Without it, a batch could be acknowledged into the tables of a new installation.
LaneLocks::LaneLocks(const ConsumerRelay &relay, int lane)
    : locks_{{{pg::lock_of_lane(relay.relay_id, lane), ExclusiveLock},
              {relay::lock_of_parked(relay.relay_id), ShareLock},
              {{}, AccessShareLock}}}
{
    SET_LOCKTAG_OBJECT(locks_.back().tag, MyDatabaseId, ExtensionRelationId, relay.extension, 0);
}

bool LaneLocks::acquire(bool waits_for_lane)
{
    return pg::call([&] {
        std::size_t held = 0;
        if (waits_for_lane)
            pg::lock_until_end(locks_.at(held++).tag, ExclusiveLock);
        while (held < locks_.size() && pg::try_lock_until_end(locks_.at(held).tag, locks_.at(held).mode))
            ++held;
        if (held == locks_.size())
            return true;
        for (const Lock &lock : std::span(locks_).first(held))
            pg::unlock_early(lock.tag, lock.mode);
        return false;
    });
}

void LaneLocks::release()
{
    pg::call([&] {
        for (const Lock &lock : locks_)
            pg::unlock_early(lock.tag, lock.mode);
    });
}

} // namespace outbox::consumer
