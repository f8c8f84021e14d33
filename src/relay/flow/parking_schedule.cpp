// Which parked events are tried when: heads of keys, probes of routing keys, and what flows behind a delivery.
#include "relay/flow/parking.hpp"

#include <algorithm>

namespace outbox::relay {

namespace {

using log::EventId;

constexpr std::chrono::seconds first_wait{1};
constexpr WallTime at_once = WallTime::min();

} // namespace

bool Parking::is_barred(const Route &route) const
{
    return route.held && fails_by_route(route);
}

// Whether the route's heads should be retried, now that this event has reached a queue.
bool Parking::shows_recovery(const Route &route, EventId id) const
{
    if (!route.held || route.probe == id || is_barred(route))
        return route.held;
    // Wanted and unwanted events can share a routing key. Each wanted one would make all the others go out again.
    const auto entry = entries_.find(id);
    return !route.probe || (entry != entries_.end() && entry->second.retry == Retry::with_probe);
}

void Parking::hold(Route &route, EventId id, WallTime now)
{
    if (!route.held) {
        route.held = true;
        ++held_routes_;
        route.wait = first_wait;
        route.probe_at = now + route.wait;
    } else if (route.probe == id) {
        route.wait = std::min(route.wait * 2, longest_probe_wait);
        route.probe_at = now + route.wait;
    }
}

void Parking::reset(Route &route)
{
    held_routes_ -= std::exchange(route.held, false) ? 1 : 0;
    route.probe.reset();
}

void Parking::free(Route &route, WallTime now)
{
    reset(route);
    for (const EventId id : std::exchange(route.heads, {})) {
        Entry &entry = entries_.at(id);
        unschedule(id, entry);
        entry.retry = Retry::released;
        schedule(id, entry, now);
    }
}

std::size_t Parking::probe_size(const Route &route) const
{
    return is_barred(route) ? 1 : heads_per_second * static_cast<std::size_t>(route.wait.count());
}

// The heads take turns: it may be the headers of one that no queue takes.
void Parking::plan_probe(Route &route)
{
    if (!route.held || route.probe || route.heads.empty())
        return;
    auto next = route.heads.upper_bound(route.last_probe);
    if (next == route.heads.end())
        next = route.heads.begin();
    std::ranges::advance(next, static_cast<std::ptrdiff_t>(probe_size(route)) - 1, std::prev(route.heads.end()));
    route.probe = *next;
    schedule_at(*next, entries_.at(*next), route.probe_at);
}

// The probe is the last of the heads whose turn it is. Its row thus tells the next session where to continue.
void Parking::accompany_probe(Route &route, EventId probe)
{
    for (std::size_t left = probe_size(route); left > 1 && !route.heads.empty(); --left) {
        const auto after = route.heads.lower_bound(probe);
        const EventId id = *std::prev(after == route.heads.begin() ? route.heads.end() : after);
        Entry &entry = entries_.at(id);
        unschedule(id, entry);
        entry.retry = Retry::with_probe;
        schedule_at(id, entry, at_once);
    }
}

// A probe that is not loaded yet becomes an ordinary head again.
void Parking::withdraw_probe(Route &route)
{
    const auto id = std::exchange(route.probe, std::nullopt);
    if (id && entries_.at(*id).scheduled) {
        unschedule(*id, entries_.at(*id));
        route.heads.insert(*id);
    }
}

void Parking::release_probe(Route &route, EventId id)
{
    circuits_.withdraw(*route.name, id);
    if (route.probe != id)
        return;
    route.probe.reset();
    plan_probe(route);
}

// What is tried when

bool Parking::is_head(EventId id, const Entry &entry) const
{
    return !entry.key || *keys_.at(*entry.key).ids.begin() == id;
}

// Its turn has come, but its routing key is held by now.
void Parking::become_unroutable(EventId id, Entry &entry, WallTime now)
{
    set_reason(entry, Reason::unroutable, now);
    entry.next = entry.route->probe_at;
    changes_->change(row_of(id, entry, {}));
}

// Requires a head.
void Parking::schedule(EventId id, Entry &entry, WallTime now)
{
    if (entry.loaded || entry.dead || entry.scheduled)
        return;
    Route &route = *entry.route;
    if (entry.reason == Reason::waiting && is_barred(route))
        become_unroutable(id, entry, now);
    if (awaits_queue(entry) && (is_barred(route) || entry.retry == Retry::none)) {
        circuits_.withdraw(*route.name, id);
        route.heads.insert(id);
        return plan_probe(route);
    }
    const bool is_retry = entry.reason == Reason::refused;
    if (awaits_queue(entry) || !circuits_.holds(*route.name))
        return schedule_at(id, entry, is_retry ? entry.next : at_once);
    if (!circuits_.bars(*route.name, id) || (is_retry && entry.retry == Retry::released)) {
        circuits_.let_pass(*route.name, id);
        return schedule_at(id, entry, at_once);
    }
    if (std::exchange(entry.wait_counts, false))
        changes_->change(row_of(id, entry, {}));
    circuits_.enqueue(*route.name, {id, is_retry ? FailurePolicy::Try::retry : FailurePolicy::Try::first, entry.bytes,
                                    entry.next, entry.key.value_or(id.value), entry.origin});
}

void Parking::schedule_at(EventId id, Entry &entry, WallTime due)
{
    entry.due = due;
    entry.scheduled = true;
    due_.emplace(due, id);
}

void Parking::unschedule(EventId id, Entry &entry)
{
    if (entry.scheduled && due_.erase({entry.due, id}) == 0)
        ready_.erase({entry.origin.tenant, entry.due, id});
    entry.scheduled = false;
    entry.route->heads.erase(id);
}

void Parking::load(EventId id, Entry &entry)
{
    unschedule(id, entry);
    entry.loaded = true;
    ++loaded_;
    if (entry.key)
        --keys_.at(*entry.key).unloaded;
    if (entry.route->probe == id)
        entry.route->last_probe = id;
}

void Parking::mark_unloaded(Entry &entry)
{
    entry.loaded = false;
    --loaded_;
    if (entry.key)
        ++keys_.at(*entry.key).unloaded;
}

// The pace counts what is loaded already, or slow failures would let retries take all claims.
std::size_t Parking::room_to_load(std::size_t wanted) const
{
    return std::max(pace_.load_size(wanted + loaded_), loaded_) - loaded_;
}

// Nobody has to wait for longer than longest_retry_delay: a later time was told by a clock that has been set back
// since.
std::optional<WallTime> Parking::next_due(WallTime now) const
{
    WallTime due = circuits_.next_due(now).value_or(WallTime::max());
    if (!ready_.empty() || (!due_.empty() && due_.rbegin()->first > now + longest_retry_delay))
        due = std::min(due, now);
    if (!due_.empty())
        due = std::min(due, due_.begin()->first);
    if (due == WallTime::max() || room_to_load(1) == 0)
        return std::nullopt;
    return pace_.next_load(now) > now ? std::max(due, pace_.next_load(now)) : due;
}

void Parking::collect_due(WallTime now)
{
    while (!due_.empty()) {
        const auto next = due_.begin()->first <= now ? due_.begin() : std::prev(due_.end());
        const auto [due, id] = *next;
        if (due > now && due <= now + longest_retry_delay)
            return;
        due_.erase(next);
        ready_.emplace(entries_.at(id).origin.tenant, due, id);
    }
}

EventId Parking::next_ready()
{
    const auto next = ready_.upper_bound({last_tenant_, WallTime::max(), EventId{}});
    const auto &[tenant, due, id] = next == ready_.end() ? *ready_.begin() : *next;
    last_tenant_ = tenant;
    return id;
}

std::vector<EventId> Parking::due(std::size_t most, WallTime now)
{
    most = pace_.next_load(now) > now ? 0 : room_to_load(most);
    if (most == 0)
        return {};
    for (const EventId id : circuits_.take_due(most, now))
        if (const auto found = entries_.find(id); found != entries_.end() && is_head(id, found->second))
            schedule(id, found->second, now);
    std::vector<EventId> ids;
    for (collect_due(now); ids.size() < most && !ready_.empty(); collect_due(now)) {
        const EventId id = next_ready();
        Entry &entry = entries_.at(id);
        if (holds_route(id, *entry.route->name)) {
            unschedule(id, entry);
            if (entry.reason != Reason::unroutable && is_barred(*entry.route))
                become_unroutable(id, entry, now);
            reschedule(id, entry, now);
            continue;
        }
        load(id, entry);
        ids.push_back(id);
        if (entry.route->probe == id)
            accompany_probe(*entry.route, id);
        if (entry.key)
            load_followers(id, keys_.at(*entry.key), most, ids);
    }
    return ids;
}

void Parking::load_followers(EventId head, const Key &key, std::size_t most, std::vector<EventId> &ids)
{
    if (!key.flowing)
        return;
    for (auto next = key.ids.upper_bound(head); next != key.ids.end() && ids.size() < most; ++next) {
        Entry &entry = entries_.at(*next);
        if (entry.dead || entry.loaded || holds_route(*next, *entry.route->name))
            return;
        load(*next, entry);
        ids.push_back(*next);
    }
}

void Parking::loaded(EventId id)
{
    if (Entry &entry = entries_.at(id); !entry.loaded)
        load(id, entry);
}

void Parking::unload(EventId id, WallTime now)
{
    const auto found = entries_.find(id);
    if (found == entries_.end() || !found->second.loaded)
        return;
    mark_unloaded(found->second);
    // The read had no room for the probe beside its companions. Choosing another would bring new ones, without a wait.
    if (Route &route = *found->second.route; route.probe == id && !is_barred(route)) {
        hold(route, id, now);
        found->second.retry = Retry::with_probe;
    }
    reschedule(id, found->second, now);
}

void Parking::forget(EventId id, WallTime now)
{
    if (entries_.contains(id))
        erase(id, now);
}

} // namespace outbox::relay
