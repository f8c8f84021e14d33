#include "stats/lane_stats.hpp"

#include "pg/settings.hpp"

extern "C" {
#include "storage/lwlock.h"
#include "utils/timestamp.h"
}

namespace outbox::stats {

namespace {

LaneStats *entries;
LWLockPadded *locks; // one per entry

Size shmem_size()
{
    return mul_size(sizeof(LaneStats), static_cast<Size>(lane_stats_capacity()));
}

void replace_entry(int slot, const LaneStats &by)
{
    LWLockAcquire(&locks[slot].lock, LW_EXCLUSIVE);
    entries[slot] = by;
    LWLockRelease(&locks[slot].lock);
}

void reset(LaneStats *counts, TimestampTz now)
{
    static_cast<LaneCounts &>(*counts) = LaneCounts{};
    counts->sender_failures = {};
    counts->counted_since = now;
}

using Time = FailurePolicy::Time;

const FailurePolicy &deepest_in_arrears(const LaneStats &shown)
{
    return std::ranges::max_element(shown.routes, {}, [](const RoutePolicy &each) { return each.policy.arrears(); })
        ->policy;
}

void for_each_lane(int relay_id, const auto &visit)
{
    for (int slot = 0; slot < lane_stats_capacity(); ++slot)
        if (entries[slot].database == MyDatabaseId && entries[slot].relay_id == relay_id) {
            LaneStats shown;
            read_entry(slot, &shown);
            visit(shown);
        }
}

// The entry that holds what the relay's lanes share. -1: it has none.
int shared_entry(int relay_id, int lane)
{
    const int first = find_entry(MyDatabaseId, relay_id, 0);
    return first >= 0 ? first : find_entry(MyDatabaseId, relay_id, lane);
}

// Updates the arrears of the whole relay from the sums of its lanes. Returns since when it has them, if the keys of
// this lane and another keep failing, and otherwise Time{}.
Time relay_fails_since(int relay_id, int lane, const FailurePolicy &own)
{
    int others_failing = 0;
    std::int64_t waiting = own.waiting();
    std::int64_t confirmed = 0;
    for_each_lane(relay_id, [&](const LaneStats &shown) {
        confirmed += shown.confirmed;
        if (const FailurePolicy &policy = deepest_in_arrears(shown); shown.lane != lane) {
            others_failing += policy.arrears() > 0 ? 1 : 0;
            waiting += policy.waiting();
        }
    });
    const Time now = server_epoch + std::chrono::microseconds(GetCurrentTimestamp());
    Arrears arrears;
    if (const int slot = shared_entry(relay_id, lane); slot >= 0)
        change_entry(slot, [&](LaneStats &entry) {
            SharedByLanes &shared = entry.shared;
            shared.arrears.count(
                waiting, std::max<std::int64_t>(confirmed - std::exchange(shared.confirmed, confirmed), 0), now);
            arrears = shared.arrears;
        });
    return own.arrears() > 0 && others_failing > 0 && arrears.events >= Arrears::fewest ? arrears.since : Time{};
}

} // namespace

const char *name_of(LaneState state)
{
    switch (state) {
    case LaneState::stopped:
        return "stopped";
    case LaneState::starting:
        return "starting";
    case LaneState::unconfigured:
        return "unconfigured";
    case LaneState::connecting:
        return "connecting";
    case LaneState::backing_off:
        return "backing off";
    case LaneState::idle:
        return "idle";
    case LaneState::relaying:
        return "relaying";
    case LaneState::waiting_for_lease:
        return "waiting for lease";
    case LaneState::waiting_for_queue:
        return "waiting for queue";
    case LaneState::blocked:
        return "blocked";
    case LaneState::holding:
        return "holding";
    case LaneState::probing:
        return "probing";
    case LaneState::throttled:
        return "throttled";
    case LaneState::draining:
        return "draining";
    case LaneState::stopping:
        return "stopping";
    case LaneState::failing:
        return "failing";
    }
    pg_unreachable();
}

pg::SharedArea lane_stats_area()
{
    const auto attach = [](void *memory, bool, LWLockPadded *given) {
        entries = static_cast<LaneStats *>(memory);
        locks = given;
    };
    return {"outbox_relay lane stats", shmem_size(), attach, lane_stats_capacity()};
}

int lane_stats_capacity()
{
    return pg::settings::max_lanes();
}

void read_entry(int slot, LaneStats *into)
{
    LWLockAcquire(&locks[slot].lock, LW_SHARED);
    *into = entries[slot];
    LWLockRelease(&locks[slot].lock);
}

Oid database_of(int slot)
{
    return entries[slot].database;
}

void write_entry(int slot, LaneStats *own)
{
    LWLockAcquire(&locks[slot].lock, LW_EXCLUSIVE);
    if (entries[slot].counted_since != own->counted_since)
        reset(own, entries[slot].counted_since);
    if (own->confirmed > entries[slot].confirmed)
        own->delivered_at = GetCurrentTimestamp();
    own->shared = entries[slot].shared;
    entries[slot] = *own;
    LWLockRelease(&locks[slot].lock);
}

void change_entry(int slot, void (*change)(LaneStats &, const void *), const void *context)
{
    LWLockAcquire(&locks[slot].lock, LW_EXCLUSIVE);
    change(entries[slot], context);
    LWLockRelease(&locks[slot].lock);
}

int find_entry(Oid database, int relay_id, int lane)
{
    for (int slot = 0; slot < lane_stats_capacity(); ++slot)
        if (entries[slot].database == database && entries[slot].relay_id == relay_id && entries[slot].lane == lane)
            return slot;
    return -1;
}

LaneStats shown_by(int relay_id, int lane)
{
    LaneStats shown{};
    if (const int slot = find_entry(MyDatabaseId, relay_id, lane); slot >= 0)
        read_entry(slot, &shown);
    return shown;
}

bool other_lanes_fail(int relay_id, int lane, int lanes, const FailurePolicy &own, Fault fault)
{
    if (lanes > 1 && relay_fails_since(relay_id, lane, own) != Time{} && !own.mostly_fails())
        return true;
    if (fault != Fault::unknown)
        return false;
    Time failing_since = own.failing_since();
    Time delivered_at{};
    bool is_shared = false;
    for (int other = 0; other < lanes; ++other) {
        const LaneStats shown = shown_by(relay_id, other);
        const FailurePolicy &policy = shown.routes[0].policy;
        // A worker notes its deliveries up to a second late.
        const Time noted_at = server_epoch + std::chrono::microseconds(shown.delivered_at) - std::chrono::seconds(1);
        delivered_at = std::max({delivered_at, policy.succeeded_at(), noted_at});
        is_shared |= other != lane && policy.failing_since() != Time{};
        failing_since = std::max(failing_since, policy.failing_since());
    }
    return is_shared && delivered_at <= failing_since;
}

Time mostly_failing_since(const LaneStats &shown)
{
    Time since = Time::max();
    for (const auto &[route, policy] : shown.routes)
        if (policy.mostly_fails())
            since = std::min(since, policy.arrears_since());
    if (since != Time::max())
        return since;
    const FailurePolicy &deepest = deepest_in_arrears(shown);
    return deepest.arrears() > 0 ? relay_fails_since(shown.relay_id, shown.lane, deepest) : Time{};
}

Time route_worked_at(const LaneStats &shown)
{
    const RoutePolicy &own = shown.routes[0];
    Time worked_at = own.policy.succeeded_at();
    if (own.policy.is_outage() && !own.policy.mostly_fails())
        for_each_lane(shown.relay_id, [&](const LaneStats &lane) {
            for (const auto &[route, policy] : lane.routes)
                if (route == own.route)
                    worked_at = std::max(worked_at, policy.succeeded_at());
        });
    return worked_at;
}

bool admits_event_warning(int relay_id, int lane, std::string_view topic)
{
    const std::size_t hash = std::hash<std::string_view>()(topic);
    const auto now = std::chrono::steady_clock::now();
    const auto is_old = [&](const LoggedWarning &each) {
        return each.topic == 0 || now - each.at >= std::chrono::minutes(1);
    };
    const auto is_repeated = [&](const LoggedWarning &each) { return each.topic == hash && !is_old(each); };
    const int slot = shared_entry(relay_id, lane);
    if (slot < 0)
        return true;
    bool is_admitted = false;
    change_entry(slot, [&](LaneStats &entry) {
        const auto place = std::ranges::find_if(entry.shared.logged, is_old);
        is_admitted = place != entry.shared.logged.end() && std::ranges::none_of(entry.shared.logged, is_repeated);
        if (is_admitted)
            *place = {hash, now};
    });
    return is_admitted;
}

// The slot may hold the entry of a lane that has not started since the server was: that one changes places.
void take_entry(int slot, Oid database, int relay_id, int lane)
{
    LaneStats taken{};
    LaneStats displaced;
    read_entry(slot, &displaced);
    int other = find_entry(database, relay_id, lane);
    if (other >= 0) {
        read_entry(other, &taken);
    } else {
        taken.counted_since = GetCurrentTimestamp();
        taken.database = database;
        taken.relay_id = relay_id;
        taken.lane = static_cast<std::int16_t>(lane);
        other = find_entry(InvalidOid, 0, 0);
    }
    if (other >= 0)
        replace_entry(other, displaced);
    replace_entry(slot, taken);
}

void clear_entry(int slot)
{
    replace_entry(slot, LaneStats{});
}

void reset_entries(Oid database, int relay_id)
{
    for (int slot = 0; slot < lane_stats_capacity(); ++slot) {
        LWLockAcquire(&locks[slot].lock, LW_EXCLUSIVE);
        if (entries[slot].database == database && (relay_id == 0 || entries[slot].relay_id == relay_id))
            reset(&entries[slot], GetCurrentTimestamp());
        LWLockRelease(&locks[slot].lock);
    }
}

void show_failing(int slot, const char *detail)
{
    LWLockAcquire(&locks[slot].lock, LW_EXCLUSIVE);
    LaneStats &entry = entries[slot];
    if (entry.state != LaneState::failing)
        entry.since = GetCurrentTimestamp();
    entry.state = LaneState::failing;
    strlcpy(entry.detail, detail, sizeof(entry.detail));
    LWLockRelease(&locks[slot].lock);
}

void show_stopped(int slot, bool keeps_state)
{
    LWLockAcquire(&locks[slot].lock, LW_EXCLUSIVE);
    LaneStats &entry = entries[slot];
    entry.pid = 0;
    entry.in_flight = entry.claimed = entry.oldest_claim = entry.memory = 0;
    entry.delivered = {};
    if (!keeps_state) {
        entry.state = LaneState::stopped;
        entry.since = GetCurrentTimestamp();
        entry.detail[0] = '\0';
    }
    LWLockRelease(&locks[slot].lock);
}

LaneStats &entry_at_rest(int slot)
{
    return entries[slot];
}

} // namespace outbox::stats
