// Which parked events are tried when: heads of keys, probes of routing keys, and what flows behind a delivery.
#include "relay/flow/parking.hpp"
#include "base/failure_policy.hpp"

#include <algorithm>

namespace outbox::relay {

namespace {

using log::EventId;

constexpr std::chrono::seconds first_wait{1};
constexpr WallTime at_once = WallTime::min();

} // namespace

bool Parking::is_barred(const Route &route) const
{
    return route.held && (route.full || fails_by_route(route));
}

// Whether the route's heads should be retried, now that this event has reached a queue.
bool Parking::shows_recovery(const Route &route, EventId id) const
{
    if (!route.held || route.probe == id)
        return route.held;
    // Confirms wait for the disk and refusals do not, so only its probe shows that a full route has room again.
    if (is_barred(route))
        return !route.full;
    // Wanted and unwanted events can share a routing key. Each wanted one would make all the others go out again.
    const auto entry = entries_.find(id);
    return !route.probe || (entry != entries_.end() && entry->second.retry == Retry::with_probe);
}

// For an event of a full route that was returned. It may be one that the full queue never wanted.
bool Parking::shows_queue_gone(EventId id, const Entry &entry) const
{
    const Route &route = *entry.route;
    return fails_by_route(route) || entry.reason == Reason::refused || (route.probe == id && !refused_head(route));
}

std::optional<EventId> Parking::refused_head(const Route &route) const
{
    const auto found =
        std::ranges::find(route.heads, Reason::refused, [&](EventId id) { return entries_.at(id).reason; });
    return found == route.heads.end() ? std::nullopt : std::optional(*found);
}

void Parking::hold(Route &route, EventId id, WallTime now)
{
    if (route.full)
        probes_.failed();
    if (!route.held) {
        route.held = true;
        ++held_routes_;
        route.wait = first_wait;
        route.probe_at = now + route.wait;
    } else if (route.probe == id) {
        route.wait = std::min(route.wait * 2, route.full ? ProbeQueue::longest_wait : longest_probe_wait);
        route.probe_at = now + route.wait;
    }
}

void Parking::mark_full(std::string_view routing_key, WallTime now)
{
    const auto route = routes_.find(routing_key);
    if (route == routes_.end() || is_barred(route->second))
        return;
    withdraw_probe(route->second);
    reset(route->second);
    route->second.full = true;
    ++full_routes_;
    hold(route->second, {}, now);
    plan_probe(route->second);
}

void Parking::mark_full(std::string_view routing_key, const std::vector<std::string> &others, WallTime now)
{
    mark_full(*route_of(routing_key).name, now);
    for (const std::string &other : others)
        mark_full(other, now);
}

void Parking::reset(Route &route)
{
    if (route.full)
        probes_.remove(route.probe_at, *route.name);
    held_routes_ -= std::exchange(route.held, false) ? 1 : 0;
    full_routes_ -= std::exchange(route.full, false) ? 1 : 0;
    route.probe.reset();
}

void Parking::free(Route &route, WallTime now)
{
    if (route.full)
        probes_.succeeded();
    const bool only_has_room = route.full && !fails_by_route(route); // which helps no unroutable event
    reset(route);
    for (const EventId id : std::exchange(route.heads, {})) {
        Entry &entry = entries_.at(id);
        unschedule(id, entry);
        if (only_has_room && entry.reason == Reason::unroutable)
            hold(route, id, now);
        else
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
    if (route.full)
        return probes_.add(route.probe_at, *route.name);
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

// A full route is probed with its smallest message: a queue with a limit in bytes may never accept a large one. Every
// other probe is the newest message, in case the smallest is refused for another reason. An unroutable event says
// nothing about the queue, so a refused one takes its place, and follows it.
void Parking::start_probe(Route &route)
{
    if (route.heads.empty())
        return;
    const auto is_unroutable = [&](EventId id) { return contains(id) && entries_.at(id).reason == Reason::unroutable; };
    const EventId smallest = *std::ranges::min_element(
        route.heads, {}, [&](EventId head) { return std::pair(is_unroutable(head), entries_.at(head).bytes); });
    EventId id = smallest == route.last_probe ? *route.heads.rbegin() : smallest;
    if (is_unroutable(id) || is_unroutable(route.last_probe))
        id = refused_head(route).value_or(id);
    route.probe = id;
    schedule_at(id, entries_.at(id), at_once);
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
    if (entry.route->full && std::exchange(entry.wait_counts, false))
        changes_->change(row_of(id, entry, {}));
    const bool barred = is_barred(*entry.route);
    if (entry.reason == Reason::waiting && barred && !entry.route->full)
        become_unroutable(id, entry, now);
    const bool awaits_probe = barred || (entry.route->held && entry.retry == Retry::none);
    if (entry.route->full || (entry.reason == Reason::unroutable && awaits_probe)) {
        entry.route->heads.insert(id);
        plan_probe(*entry.route);
    } else {
        schedule_at(id, entry, entry.reason == Reason::refused ? entry.next : at_once);
    }
}

void Parking::schedule_at(EventId id, Entry &entry, WallTime due)
{
    entry.due = due;
    entry.scheduled = true;
    due_.emplace(due, id);
}

void Parking::unschedule(EventId id, Entry &entry)
{
    if (entry.scheduled)
        due_.erase({entry.due, id});
    entry.scheduled = false;
    entry.route->heads.erase(id);
}

void Parking::load(EventId id, Entry &entry)
{
    unschedule(id, entry);
    entry.loaded = true;
    if (entry.key)
        --keys_.at(*entry.key).unloaded;
    if (entry.route->probe == id)
        entry.route->last_probe = id;
}

void Parking::mark_unloaded(Entry &entry)
{
    entry.loaded = false;
    if (entry.key)
        ++keys_.at(*entry.key).unloaded;
}

// The next in turn, and when. Nobody has to wait for longer than longest_retry_delay: a later time was told by a clock
// that has been set back since.
std::optional<std::pair<WallTime, EventId>> Parking::next(WallTime now) const
{
    if (due_.empty())
        return std::nullopt;
    if (const auto &last = *due_.rbegin(); last.first > now + longest_retry_delay)
        return std::pair(now, last.second);
    return *due_.begin();
}

std::optional<WallTime> Parking::next_due(WallTime now) const
{
    const auto probe = probes_.next_due(now);
    const auto first = next(now);
    return first ? std::min(first->first, probe.value_or(WallTime::max())) : probe;
}

std::vector<EventId> Parking::due(std::size_t most, WallTime now)
{
    while (const auto route = probes_.take(now))
        start_probe(routes_.at(*route));
    std::vector<EventId> ids;
    while (ids.size() < most) {
        const auto first = next(now);
        if (!first || first->first > now)
            break;
        const EventId id = first->second;
        Entry &entry = entries_.at(id);
        if (holds_route(id, *entry.route->name)) {
            unschedule(id, entry);
            if (entry.reason != Reason::unroutable && !entry.route->full)
                become_unroutable(id, entry, now);
            schedule(id, entry, now);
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
        if (entry.dead || entry.loaded || is_barred(*entry.route))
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
