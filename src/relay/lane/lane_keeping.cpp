#include "relay/lane/lane_keeping.hpp"

#include "pg/guard.hpp"
#include "pg/settings.hpp"
#include "relay/store/claim_board.hpp"
#include "worker/crash_mark.hpp"
#include "relay/lane/lane_display.hpp"
#include "worker/notes.hpp"
#include "worker/registry.hpp"
#include "worker/server_log.hpp"
#include "worker/worker.hpp"
#include "stats/lane_stats.hpp"

#include <algorithm>

extern "C" {
#include "utils/timestamp.h"
}

namespace outbox::relay {

namespace {

// A lane that runs says once a second that it moves, or has nothing to move (LaneStats::moved_at). One that stands
// still is asked to end, and started again. One that does not even end has its place still, and its lock: nobody
// publishes instead of it. Returns false if it must be looked at again soon.
bool watch_lane(int slot, const Relay &relay)
{
    using std::chrono::milliseconds;
    constexpr std::chrono::seconds grace{2};
    stats::LaneStats shown;
    stats::read_entry(slot, &shown);
    const auto now = Clock::now();
    pid_t pid = 0;
    bool first_time = false;
    Clock::time_point moved_at;
    {
        const RegistryLock lock;
        WorkerSlot &entry = lane_entry(slot);
        moved_at = std::max(entry.attached_at, shown.moved_at);
        const milliseconds limit(pg::settings::claim_timeout);
        const bool stands = limit.count() > 0 && now - moved_at > std::max<milliseconds>(limit, grace);
        if (entry.pid == 0 || (!stands && !entry.asked_at))
            return true;
        first_time = !entry.asked_at;
        if (first_time)
            entry.asked_at = now;
        else if (now - *entry.asked_at < milliseconds(pg::settings::stop_timeout) + grace)
            return false;
        pid = entry.pid;
    }
    const std::string since = pg::call([&] { return timestamptz_to_str(timestamp_of(moved_at)); });
    if (first_time) {
        pg::call([&] {
            ereport(WARNING,
                    errmsg("outbox_relay: %s %s/%d has been stalled since %s", relay.noun(), relay.name.c_str(),
                           shown.lane, since.c_str()),
                    errdetail("Worker process %d will be terminated and replaced.", pid));
        });
        kill(pid, SIGTERM);
        return false;
    }
    const bool told = shown.state == stats::LaneState::failing;
    stats::show_failing(slot, ("stands still since " + since + " and does not end: process " + std::to_string(pid) +
                               ". Nobody publishes in its place")
                                  .c_str());
    if (!told)
        pg::call([&] {
            ereport(WARNING,
                    errmsg("outbox_relay: %s %s/%d is stalled and does not exit", relay.noun(), relay.name.c_str(),
                           shown.lane),
                    errdetail(
                        "Process %d did not exit on SIGTERM. No replacement is started because it might still publish.",
                        pid),
                    errhint("Check whether the process is suspended or waiting for disk I/O. Sending SIGKILL restarts "
                            "the server."));
        });
    return false;
}

// When a lane that keeps crashing is to be started. nullopt: now, also if the clock was set back since it crashed.
std::optional<TimestampTz> next_start(const Crashes &crashes)
{
    const TimestampTz now = GetCurrentTimestamp();
    const TimestampTz rested = crashes.last_at + std::chrono::microseconds(well_after).count();
    const int limit = pg::settings::crash_limit;
    if (limit == 0 || crashes.in_a_row < limit || now < crashes.last_at || now >= rested)
        return std::nullopt;
    return rested;
}

// Tells outbox.stats() and, once a crash, the log.
void show_crashes(int slot, const Relay &relay, int lane, const Crashes &crashes, TimestampTz next_start)
{
    const auto count = static_cast<long long>(crashes.in_a_row);
    const std::string next = pg::call([&] { return timestamptz_to_str(next_start); });
    stats::show_failing(slot, ("crashed " + std::to_string(count) + " times in a row: is started again at " + next +
                               ", or when the relay is paused and resumed")
                                  .c_str());
    if (!worker::notes::add("logged crashes of slot " + std::to_string(slot), well_after,
                            static_cast<std::uint64_t>(crashes.last_at)))
        return;
    pg::call([&] {
        ereport(WARNING,
                errmsg("outbox_relay: %s %s/%d has crashed %lld times in a row", relay.noun(), relay.name.c_str(), lane,
                       count),
                errdetail("The next start is delayed until %s to avoid repeated server restarts.", next.c_str()),
                errhint("See the server log for the cause. To retry immediately, pause and then resume the %s. "
                        "The threshold is outbox_relay.crash_limit.",
                        relay.noun()));
    });
}

// The relay that has the lane; null: none has.
const Relay *relay_of(const std::vector<Relay> &relays, int relay_id, int lane)
{
    const auto found = std::find_if(relays.begin(), relays.end(), [&](const Relay &relay) {
        return relay.relay_id == relay_id && lane < relay.lanes;
    });
    return found == relays.end() ? nullptr : &*found;
}

// Those of lanes that have no place: paused ones, or not started since the server was.
void clear_stats_without_relay(const std::vector<Relay> &relays)
{
    for (int slot = 0; slot < stats::lane_stats_capacity(); ++slot) {
        if (stats::database_of(slot) != MyDatabaseId)
            continue;
        stats::LaneStats shown;
        stats::read_entry(slot, &shown);
        if (find_lane(MyDatabaseId, shown.relay_id, shown.lane) < 0 &&
            relay_of(relays, shown.relay_id, shown.lane) == nullptr)
            stats::clear_entry(slot);
    }
}

} // namespace

int take_place(const Relay &relay, int lane)
{
    const int relay_id = relay.relay_id;
    // An extension that was created again uses the same IDs for other relays.
    if (const int old = find_lane(MyDatabaseId, relay_id, lane);
        old >= 0 && lane_entry(old).pid == 0 && lane_entry(old).name != relay.name) {
        stats::clear_entry(old);
        release_slot(lane_entry(old));
    }
    const bool known = find_lane(MyDatabaseId, relay_id, lane) >= 0;
    const int slot = claim_slot({WorkerKind::lane, MyDatabaseId, relay_id, lane});
    if (slot >= 0 && !known) {
        stats::take_entry(slot, MyDatabaseId, relay_id, lane);
        clear_claims(slot);
        strlcpy(lane_entry(slot).name, relay.name.c_str(), NAMEDATALEN);
        lane_entry(slot).lane_kind = relay.kind;
    }
    return slot;
}

bool keep_lane(const Relay &relay, int lane)
{
    const LogScope scope({.relay = relay.name, .lane = lane, .noun = relay.noun()});
    int slot = -1;
    bool runs = false;
    {
        const RegistryLock lock;
        slot = take_place(relay, lane);
        if (slot >= 0) {
            runs = lane_entry(slot).pid != 0;
            if (!runs && lane_entry(slot).enabled)
                return true;
        }
    }
    if (slot < 0) {
        warn_of_max_lanes(std::array{"a lane", "an inbox", "a pull"}.at(static_cast<std::size_t>(relay.kind)));
        return true;
    }
    if (!runs) {
        const Crashes crashes = read_crashes(MyDatabaseId, relay.relay_id, lane);
        if (const auto next = next_start(crashes)) {
            show_crashes(slot, relay, lane, crashes, *next);
            return true;
        }
    }
    {
        const RegistryLock lock;
        enable_worker(lane_entry(slot));
    }
    return !runs || watch_lane(slot, relay);
}

void watch_lanes(const Relay &relay)
{
    for (int lane = 0; lane < relay.lanes; ++lane) {
        int slot = -1;
        {
            const RegistryLock lock;
            slot = find_lane(MyDatabaseId, relay.relay_id, lane);
        }
        if (slot >= 0)
            watch_lane(slot, relay);
    }
}

void forget_crashes_of(const Relay &relay)
{
    const RegistryLock lock;
    for (int lane = 0; lane < relay.lanes; ++lane)
        if (const int slot = find_lane(MyDatabaseId, relay.relay_id, lane); slot < 0 || lane_entry(slot).pid == 0)
            forget_crashes(MyDatabaseId, relay.relay_id, lane);
}

void release_places(const std::vector<Relay> &relays)
{
    const RegistryLock lock;
    for_each_slot(WorkerKind::lane, MyDatabaseId, [&](WorkerSlot &entry, int slot) {
        const Relay *relay = relay_of(relays, entry.key.id, entry.key.shard);
        if (entry.pid != 0 || entry.client_pid != 0 || (relay != nullptr && relay->is_active()))
            return;
        if (relay == nullptr) {
            forget_crashes(MyDatabaseId, entry.key.id, entry.key.shard);
            stats::clear_entry(slot);
        } else if (entry.turn.yielded_at) {
            stats::show_stopped(slot);
        }
        release_slot(entry);
    });
    clear_stats_without_relay(relays);
}

void release_place(int relay_id, int lane)
{
    const RegistryLock lock;
    const int slot = find_lane(MyDatabaseId, relay_id, lane);
    if (slot < 0 || lane_entry(slot).pid != 0)
        return;
    forget_crashes(MyDatabaseId, relay_id, lane);
    release_slot(lane_entry(slot));
}

bool has_dropped_lane(const std::vector<Relay> &relays)
{
    const RegistryLock lock;
    bool found = false;
    for_each_slot(WorkerKind::lane, MyDatabaseId,
                  [&](const WorkerSlot &entry, int) { found |= relay_of(relays, entry.key.id, 0) == nullptr; });
    return found;
}

bool has_running_lane(int relay_id)
{
    const RegistryLock lock;
    bool running = false;
    for_each_slot(WorkerKind::lane, MyDatabaseId, [&](WorkerSlot &entry, int) {
        if (entry.key.id != relay_id)
            return;
        running |= entry.pid != 0;
        entry.enabled = false; // one that the postmaster has yet to start finds itself not expected
    });
    return running;
}

void stop_workers()
{
    const RegistryLock lock;
    (void)stop_workers(MyDatabaseId);
}

} // namespace outbox::relay
