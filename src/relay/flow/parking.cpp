#include "relay/flow/parking.hpp"

#include "base/key_hash.hpp"

#include <algorithm>

namespace outbox::relay {

namespace {

using namespace std::chrono_literals;
using log::EventId;

constexpr std::chrono::seconds first_wait{1};
constexpr WallTime at_once = WallTime::min();

// A producer and a consumer that keep a steady pace leave room in a full queue only at certain moments. Retries after
// whole seconds could miss them each time, while new events succeed. So each event's retries at a broker come a little
// early.
std::chrono::milliseconds jitter_of(EventId id)
{
    return std::chrono::milliseconds(lane_of_key(static_cast<std::uint64_t>(id.value), 400));
}

} // namespace

// Rows and entries

Parking::Route &Parking::route_of(std::string_view name)
{
    auto found = routes_.find(name);
    if (found == routes_.end()) {
        found = routes_.try_emplace(std::string(name)).first;
        found->second.name = &found->first;
    }
    return found->second;
}

Parking::Entry &Parking::insert(EventId id, const OrderingKey &key, std::string_view routing_key)
{
    Entry &entry = entries_[id];
    entry.key = key;
    entry.arrival = ++arrivals_;
    entry.route = &route_of(routing_key);
    ++entry.route->entries;
    if (key) {
        Key &queue = keys_[*key];
        if (!queue.ids.empty() && id < *queue.ids.begin()) {
            // A transaction that committed late: it goes first.
            const EventId former = *queue.ids.begin();
            unschedule(former, entries_.at(former));
            if (!entries_.at(former).loaded)
                release_probe(*entries_.at(former).route, former);
        }
        queue.ids.insert(id);
        ++queue.unloaded;
    }
    return entry;
}

Parking::Entry &Parking::insert(const ParkedRow &row)
{
    Entry &entry = insert(row.id, row.key, row.routing_key);
    entry.reason = row.reason;
    entry.dead = row.dead;
    entry.late = row.late;
    entry.origin = row.origin;
    entry.attempts = row.attempts;
    entry.next = row.next_attempt.value_or(at_once);
    entry.since = row.since;
    entry.wait_counts = row.reason == Reason::waiting && row.next_attempt;
    if (!row.dead && row.reason != Reason::waiting && row.has_requested_retry())
        entry.retry = Retry::released;
    return entry;
}

void Parking::restore(const ParkedRow &row)
{
    const Entry &entry = insert(row);
    if (row.dead || row.reason == Reason::waiting)
        return;
    if (row.reason != Reason::unroutable)
        return circuits_.restore(row.routing_key, row.id);
    // The row of the last probe says when the next one is due; the others say when that was so before.
    Route &route = *entry.route;
    if (!route.held || entry.next > route.probe_at) {
        route.probe_at = entry.next;
        route.last_probe = row.id;
        route.wait = first_wait;
        if (row.next_attempt) // the waits add up to twice the last one
            route.wait = std::clamp(std::chrono::floor<std::chrono::seconds>((entry.next - entry.since) / 2),
                                    first_wait, longest_probe_wait);
    }
    held_routes_ += route.held ? 0 : 1;
    route.held = true;
}

void Parking::take_history(const Parking &former)
{
    circuits_.hints() = former.circuits_.hints();
    size_at_delivery_ = std::min(former.size_at_delivery_, size());
}

void Parking::begin(WallTime now, bool asked)
{
    for (auto &[name, route] : routes_) { // no later than it could be by this clock, which may have been set back
        count(name, 0, now);
        route.probe_at = std::min(route.probe_at, asked ? now : now + longest_probe_wait);
        if (asked && !is_barred(route))
            route.wait = first_wait; // any change of any relay asks, so that probe must be small
    }
    if (asked)
        circuits_.probe_immediately();
    for (const auto &[route, policy] : circuits_.policies()) // a lane that has only given up its turn reads on
        if (now - policy.succeeded_at() < FailurePolicy::search_time)
            size_at_delivery_ = size();
    for (auto &[id, entry] : entries_)
        if (is_head(id, entry))
            schedule(id, entry, now);
    // A probe that was planned before all heads were known would always be among the first.
    for (auto &[name, route] : routes_) {
        withdraw_probe(route);
        plan_probe(route);
    }
}

ParkedRow Parking::row_of(EventId id, const Entry &entry, const std::string &error)
{
    ParkedRow row;
    row.id = id;
    row.key = entry.key;
    row.routing_key = *entry.route->name;
    row.dead = row.blocking = entry.dead;
    row.reason = entry.reason;
    row.attempts = entry.attempts;
    if (!entry.dead && entry.reason != Reason::waiting)
        row.next_attempt = entry.next;
    else if (entry.wait_counts) // a waiting row has no time otherwise
        row.next_attempt = entry.since;
    row.since = entry.since;
    row.error = error;
    row.late = entry.late;
    return row;
}

void Parking::remove_entry(EventId id)
{
    const auto found = entries_.find(id);
    Entry &entry = found->second;
    Route &route = *entry.route;
    const OrderingKey key = entry.key;
    unschedule(id, entry);
    release_probe(route, id);
    circuits_.forget(*route.name, id);
    if (key) {
        Key &queue = keys_.at(*key);
        queue.ids.erase(id);
        queue.unloaded -= entry.loaded ? 0 : 1;
        if (queue.ids.empty() && queue.has_more)
            wanted_keys_.insert(*key);
        else if (queue.ids.empty())
            keys_.erase(*key);
    }
    loaded_ -= entry.loaded ? 1 : 0;
    entries_.erase(found);
    leave(route);
}

void Parking::erase(EventId id, WallTime now)
{
    const OrderingKey key = entries_.at(id).key;
    remove_entry(id);
    size_at_delivery_ = std::min(size_at_delivery_, size());
    if (const auto queue = key ? keys_.find(*key) : keys_.end(); queue != keys_.end() && !queue->second.ids.empty())
        schedule(*queue->second.ids.begin(), entries_.at(*queue->second.ids.begin()), now);
}

// Questions

bool Parking::holds_key(const OrderingKey &key) const
{
    if (!key || keys_.empty())
        return false;
    const auto queue = keys_.find(*key);
    return queue != keys_.end() && (queue->second.unloaded > 0 || queue->second.has_more);
}

bool Parking::holds_route(EventId id, std::string_view routing_key) const
{
    const auto route = held_routes_ == 0 ? routes_.end() : routes_.find(routing_key);
    if (route != routes_.end() && is_barred(route->second))
        return route->second.probe != id;
    return circuits_.any_open() && circuits_.bars(routing_key, id) && !(contains(id) && awaits_queue(entries_.at(id)));
}

bool Parking::is_recovering(std::string_view routing_key, std::size_t bytes) const
{
    const auto route = routes_.find(routing_key);
    return route != routes_.end() && route->second.accepted > 0 &&
           bytes <= route->second.accepted + route->second.accepted / 4;
}

std::vector<std::string> Parking::held_routes(std::size_t most) const
{
    std::vector<std::string> names;
    most = std::min(most, held_routes_);
    for (auto route = routes_.begin(); route != routes_.end() && names.size() < most; ++route)
        if (route->second.held)
            names.push_back(route->first);
    return names;
}

// Outcomes

// The relay's template for routing keys was changed since the event was parked.
void Parking::change_route(EventId id, Entry &entry, std::string_view routing_key)
{
    Route &former = *entry.route;
    unschedule(id, entry);
    release_probe(former, id);
    circuits_.forget(*former.name, id);
    entry.route = &route_of(routing_key);
    ++entry.route->entries;
    leave(former);
}

void Parking::leave(Route &route)
{
    if (--route.entries > 0)
        return;
    reset(route);
    routes_.erase(routes_.find(*route.name));
}

std::pair<Parking::Entry &, bool> Parking::admit(const Event &event)
{
    const auto found = entries_.find(event.id);
    const bool is_new = found == entries_.end();
    Entry &entry = is_new ? insert(event.id, event.key, event.routing_key) : found->second;
    if (*entry.route->name != event.routing_key)
        change_route(event.id, entry, event.routing_key);
    entry.late = entry.late || event.late;
    entry.bytes = event.bytes;
    if (!entry.scheduled) // its tenant is a part of its place in ready_
        entry.origin = event.origin;
    entry.retry = Retry::none;
    if (entry.loaded)
        mark_unloaded(entry);
    return {entry, is_new};
}

void Parking::set_reason(Entry &entry, Reason reason, WallTime now)
{
    const bool keeps_time = std::exchange(entry.wait_counts, false) && reason == Reason::unroutable;
    if ((entry.reason != reason && !keeps_time) || entry.since == WallTime{})
        entry.since = now;
    entry.reason = reason;
}

// The wait behind an event that has expired counts toward unroutable_ttl, or the times of a key's events would add up.
// No other wait does: the backlog of a full queue must not die while an operator replaces that queue.
void Parking::count_wait_of_next(EventId id, const OrderingKey &key)
{
    if (!key)
        return;
    const std::set<EventId> &ids = keys_.at(*key).ids;
    const auto next = ids.upper_bound(id);
    if (next == ids.end())
        return;
    if (Entry &entry = entries_.at(*next); entry.reason == Reason::waiting) {
        entry.wait_counts = true;
        changes_->change(row_of(*next, entry, {}));
    }
}

// Tells the policies of the route and of the lane's function how many of their events are parked. The routes of
// the rows on disk are unknown, so those count for each.
void Parking::count(std::string_view routing_key, int delivered, WallTime now)
{
    const auto route = routes_.find(routing_key);
    circuits_.count(routing_key, (route == routes_.end() ? 0 : route->second.entries) + on_disk_, delivered, now);
    circuits_.count(Circuits::function, size(), delivered, now);
}

void Parking::keep(EventId id, Entry &entry, bool is_new, const std::string &error, WallTime now)
{
    count(*entry.route->name, 0, now);
    if (is_new)
        changes_->add(row_of(id, entry, error));
    else
        changes_->change(row_of(id, entry, error));
    reschedule(id, entry, now);
}

void Parking::reschedule(EventId id, Entry &entry, WallTime now)
{
    release_probe(*entry.route, id);
    if (is_head(id, entry))
        schedule(id, entry, now);
}

Parking::Fate Parking::give_up(EventId id, Entry &entry, bool is_new, const std::string &error, WallTime now)
{
    unschedule(id, entry);
    release_probe(*entry.route, id);
    circuits_.forget(*entry.route->name, id);
    if (entry.reason == Reason::unroutable)
        count_wait_of_next(id, entry.key);
    entry.dead = true;
    entry.since = now;
    ParkedRow row = row_of(id, entry, error);
    row.blocking = rules_.dead_blocks && entry.key;
    const bool stays = row.blocking;
    if (is_new)
        changes_->add(std::move(row));
    else
        changes_->change(std::move(row));
    const std::string routing_key = *entry.route->name;
    if (!stays)
        erase(id, now);
    count(routing_key, stays ? 0 : -1, now);
    return Fate::dead;
}

void Parking::delivered(const Event &event, WallTime now)
{
    const auto recovered = [&](const Route &route) { return shows_recovery(route, event.id); };
    if (const auto found = routes_.find(event.routing_key); found != routes_.end()) {
        Route &route = found->second;
        if (circuits_.is_open(event.routing_key) || route.accepted > 0)
            route.accepted = std::max(route.accepted, event.bytes);
        if (recovered(route))
            free(route, now);
    }
    circuits_.succeeded(event.routing_key, event.id, now, event.origin);
    circuits_.forget(event.routing_key, event.id); // it may have failed in a batch, without being parked
    if (const auto parked = entries_.find(event.id); parked != entries_.end()) {
        if (const std::string &name = *parked->second.route->name; name != event.routing_key)
            circuits_.succeeded(name, event.id, now);
        if (Route &former = *parked->second.route; recovered(former)) // by another template: it may let all of them out
            free(former, now);
        if (event.key)
            keys_.at(*event.key).flowing = true;
        pace_.succeeded();
        if (was_refused(event.id))
            for (const std::string_view name : {event.routing_key, Circuits::function})
                circuits_.retry_succeeded(name, now);
    }
    dropped(event.id, now);
    count(event.routing_key, 1, now);
    size_at_delivery_ = size();
}

void Parking::skipped(const Event &event, WallTime now)
{
    if (event.key)
        keys_.at(*event.key).flowing = true;
    dropped(event.id, now);
}

void Parking::dropped(EventId id, WallTime now)
{
    if (!entries_.contains(id))
        return;
    if (const Entry &entry = entries_.at(id); entry.wait_counts)
        count_wait_of_next(id, entry.key);
    changes_->remove(id);
    erase(id, now);
}

Parking::Fate Parking::returned(const Event &event, const std::string &error, WallTime now)
{
    // Of the heads that come back again and again, only the probe has something to store: its route's next attempt.
    const auto known = entries_.find(event.id);
    const bool is_stored = known != entries_.end() && known->second.retry == Retry::with_probe &&
                           known->second.reason == Reason::unroutable && known->second.late == event.late &&
                           *known->second.route->name == event.routing_key && known->second.route->probe != event.id;
    const auto [entry, is_new] = admit(event);
    if (entry.reason == Reason::refused || fails_by_route(*entry.route))
        circuits_.remove(event.routing_key); // the queue that was full is gone
    circuits_.forget(event.routing_key, event.id);
    hold(*entry.route, event.id, now);
    set_reason(entry, Reason::unroutable, now);
    entry.next = entry.route->probe_at;
    const bool expired = now - entry.since >= rules_.unroutable_ttl;
    if (event.key)
        keys_.at(*event.key).flowing = expired; // the events behind it have probably expired too
    if (expired)
        return give_up(event.id, entry, is_new, error, now);
    if (is_stored)
        reschedule(event.id, entry, now);
    else
        keep(event.id, entry, is_new, error, now);
    return Fate::parked;
}

Fault Parking::judge(const Event &event, Refuser refuser, bool is_full_again, WallTime now)
{
    Circuits::Failure failure{{.key = event.key.value_or(event.id.value)}, event.id, is_full_again, event.origin};
    // A queue that fills up confirms earlier messages after it has refused later ones. At a broker, a success thus
    // speaks only against the next try of an event, and not against all of them.
    if (const auto found = entries_.find(event.id); found != entries_.end() && was_refused(event.id)) {
        const Entry &entry = found->second;
        const auto delay = retry_delay(entry.attempts) - jitter_of(event.id);
        failure.first_failed_at =
            refuser == Refuser::broker && entry.next > entry.since + delay ? entry.next - delay : entry.since;
    }
    return circuits_.failed(refuser == Refuser::broker ? event.routing_key : Circuits::function, failure, now);
}

Parking::Fate Parking::refused(const Event &event, const std::string &error, WallTime now, Fault fault, Refuser refuser)
{
    const bool has_found_queue = shows_recovery(route_of(event.routing_key), event.id);
    const auto [entry, is_new] = admit(event);
    if (has_found_queue)
        free(*entry.route, now);
    set_reason(entry, Reason::refused, now);
    if (!is_new)
        pace_.failed(now);
    if (event.key)
        keys_.at(*event.key).flowing = false;
    const FailurePolicy policy = circuits_.policy(refuser == Refuser::broker ? event.routing_key : Circuits::function);
    AttemptLimit::Verdict verdict = rules_.attempt_limit().after_failure(
        entry.attempts, fault, policy.grants_extra_try({.first_failed_at = entry.since}, now));
    // A broker's outage uses no attempts at all (guarantee G5), so it returns those used before it was recognized.
    if (refuser == Refuser::broker && fault == Fault::destination)
        verdict = {entry.since >= policy.failing_since() ? 0 : entry.attempts, false, retry_delay(1)};
    entry.attempts = verdict.attempts;
    if (verdict.is_dead)
        return give_up(event.id, entry, is_new, error, now);
    entry.next = now + verdict.delay - (refuser == Refuser::broker ? jitter_of(event.id) : 0ms);
    keep(event.id, entry, is_new, error, now);
    return Fate::parked;
}

Parking::Fate Parking::unfit(const Event &event, const std::string &error, WallTime now)
{
    const auto [entry, is_new] = admit(event);
    set_reason(entry, Reason::unfit, now);
    return give_up(event.id, entry, is_new, error, now);
}

void Parking::put_behind(const Event &event, WallTime now)
{
    const auto [entry, is_new] = admit(event);
    if (is_barred(*entry.route)) {
        set_reason(entry, Reason::unroutable, now);
        entry.next = entry.route->probe_at;
    } else if (is_new) {
        set_reason(entry, Reason::waiting, now);
    } else if (!event.late) {
        return reschedule(event.id, entry, now); // its row is up to date
    }
    keep(event.id, entry, is_new, {}, now);
}

void Parking::overtaken(const OrderingKey &key, EventId by)
{
    const auto queue = key ? keys_.find(*key) : keys_.end();
    if (queue == keys_.end())
        return;
    for (const EventId id : queue->second.ids) {
        if (id >= by)
            break;
        Entry &entry = entries_.at(id);
        if (!std::exchange(entry.late, true))
            changes_->change(row_of(id, entry, {}));
    }
}

std::size_t Parking::expire(WallTime now)
{
    // In the order of IDs, so that an event which becomes its key's head here expires in the same pass.
    std::size_t expired = 0;
    for (auto next = entries_.begin(); next != entries_.end();) {
        auto &[id, entry] = *next++;
        if (entry.reason == Reason::unroutable && !entry.loaded && !entry.dead &&
            now - entry.since >= rules_.unroutable_ttl) {
            give_up(id, entry, false, {}, now);
            ++expired;
        }
    }
    return expired;
}

} // namespace outbox::relay
