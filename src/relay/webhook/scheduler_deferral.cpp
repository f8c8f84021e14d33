// How the scheduler keeps an endpoint's list of event IDs, and when it makes deliveries of them.
//
// An event in the list is deferred until the endpoint has room for it. New events follow the deferred ones, so the
// order holds. The list does not know the keys of its events, so an endpoint takes more than it can send in two cases,
// and those get rows: when it has no key that it could send, and after a failure, when it searches for untried keys.
//
// In an outage, rows are of no use, so the endpoint makes only so many after its last success. But a large import that
// fails looks the same. At that limit, the endpoint therefore scans the rest of its list, and gives rows to a few
// probes. Each is the first event of its key in the list, so it overtakes only other keys. A success lifts the limit.
//
// An event that the options withhold is deferred too, and the endpoint is held: it takes none until the options change.
#include "relay/webhook/scheduler.hpp"

namespace outbox::webhook {

namespace {

// At the end of the list. It limits the rows for probes in a long outage.
constexpr std::chrono::seconds rest_after_scan{5};
constexpr int events_per_look = 5 * Scheduler::ids_per_page;
constexpr int events_without_memory = 32;
// Rows are slow to write, and a new event waits for those before it. Beyond so many in a checkpoint, events are
// deferred.
constexpr std::size_t max_new_rows = 100;

// Returns whether the key is surely new. That of an unordered event is its ID, whose bits must be mixed.
bool note_key(Scan &scan, std::int64_t key)
{
    const std::uint64_t hash = static_cast<std::uint64_t>(key) * 0x9E3779B97F4A7C15;
    const std::size_t one = (hash >> 42) % scan.keys.size();
    const std::size_t other = (hash >> 20) % scan.keys.size();
    const bool is_new = !scan.keys[one] || !scan.keys[other];
    scan.keys[one] = scan.keys[other] = true;
    return is_new;
}

} // namespace

int Scheduler::room(const Endpoint &endpoint) const
{
    if (!endpoint.active() || endpoint.is_held())
        return 0;
    const auto queued = static_cast<int>(endpoint.queue.size());
    if (const int max_queue = endpoint.config.options.max_queue(); endpoint.all_in_memory() && queued < max_queue) {
        if (bytes_ < soft_memory_limit)
            return max_queue - queued;
        if (queued == 0)
            return events_without_memory;
    }
    if (endpoint.is_at_max_rows())
        return endpoint.scan && endpoint.scan->is_reading && endpoint.state.deferred > 0 ? events_per_look : 0;
    // With many rows, only while the failures last, or the end of an outage would give the whole list rows.
    const bool searches = endpoint.suspect_failure_at != WallTime{} &&
                          (endpoint.state.backlog < endpoint.config.usual_max_rows || endpoint.failures > 0);
    return searches ? events_per_look : endpoint.wanted_events;
}

void Scheduler::look_further(Endpoint &endpoint)
{
    if (endpoint.state.backlog >= endpoint.config.usual_max_rows && endpoint.requests > 0)
        return;
    endpoint.wanted_events = events_per_look;
    await_deferred(endpoint);
}

// A success beside so many rows shows that others may lie anywhere in the list.
void Scheduler::raise_max_rows(Endpoint &endpoint)
{
    const State &state = endpoint.state;
    const bool has_many = state.backlog >= endpoint.config.usual_max_rows;
    endpoint.max_rows = state.backlog + endpoint.config.usual_max_rows + (has_many ? state.deferred : 0);
    endpoint.scan.reset();
}

// Returns when to call it again.
WallTime Scheduler::await_scan(Endpoint &endpoint, WallTime now)
{
    if (!endpoint.is_at_max_rows() || endpoint.state.deferred == 0)
        return WallTime::max();
    Scan &scan = endpoint.scan ? *endpoint.scan : endpoint.scan.emplace();
    if (now >= scan.next_at || scan.next_at > now + rest_after_scan) { // the clock may have been set back
        scan.is_reading = true;
        scan.next_at = now + rest_after_scan;
        await_deferred(endpoint);
    }
    return scan.next_at;
}

// The probes are the promising events, and the last new key of each step.
void Scheduler::scanned(WebhookId id, std::vector<Delivery> events, bool is_end, WallTime now)
{
    Endpoint &endpoint = endpoints_.at(id);
    if (std::ranges::any_of(events, [](const Delivery &each) { return each.has_effect(Effect::truncate); }))
        return raise_max_rows(endpoint); // no probe may overtake it, and it replaces the rows before it
    Scan &scan = endpoint.scan.value();
    scan.is_reading = !is_end;
    std::unordered_set<const Delivery *> probes;
    const Delivery *last_new = nullptr;
    for (const Delivery &each : events) {
        if (!note_key(scan, each.key))
            continue;
        last_new = &each;
        if (endpoint.hints.is_promising(static_cast<std::uint64_t>(each.key), each.origin, endpoint.policy))
            probes.insert(&each);
    }
    const std::int64_t read_page = endpoint.read_page;
    for (Delivery &each : events) {
        if (&each == last_new || probes.contains(&each))
            add(std::move(each), now);
        else
            std::tie(scan.page, scan.event) = std::pair(each.page.value(), each.event);
    }
    endpoint.read_page = read_page;
}

bool Scheduler::hold_for(WebhookId id, const log::EventView &event, WallTime now)
{
    Endpoint &endpoint = endpoints_.at(id);
    if (!endpoint.config.options.withholds(event))
        return false;
    if (!endpoint.is_held())
        endpoint.state.held_at = now;
    changes_.touched.insert(id);
    notify({Notice::Kind::held, id}, now);
    return true;
}

// A ping has no ordering key, so it may overtake the deferred events. Its success ends the retries of an event that
// blocks them.
bool Scheduler::admit(WebhookId id, const log::EventView &event, WallTime now)
{
    Endpoint &endpoint = endpoints_.at(id);
    const bool has_room = endpoint.state.deferred == 0 && room(endpoint) > 0 &&
                          (endpoint.all_in_memory() || changes_.inserted.size() < max_new_rows);
    if (!hold_for(id, event, now) && (has_room || event.event_type == ping_type))
        return true;
    changes_.touched.insert(id);
    append_to_list(endpoint, event.id.value);
    spilled_bytes_ += sizeof(event.id.value);
    ++endpoint.state.deferred;
    if (endpoint.is_at_max_rows())
        list(endpoint); // for await_scan()
    await_deferred(endpoint);
    return false;
}

// Returns its page.
std::int64_t Scheduler::append_to_list(Endpoint &endpoint, std::int64_t event)
{
    const std::int64_t page = endpoint.state.next_page;
    changes_.appended[{endpoint.config.id, page}].push_back(event);
    if (endpoint.state.deferred == 0)
        endpoint.read_page = page;
    if (++endpoint.ids_in_page == ids_per_page)
        endpoint.close_page();
    return page;
}

void Scheduler::remove_from_list(Delivery &delivery)
{
    if (!delivery.page)
        return;
    changes_.touched.insert(delivery.webhook);
    changes_.removed[{delivery.webhook, *delivery.page}].push_back(delivery.event);
    delivery.page.reset();
}

// An ID that has come and gone since the last checkpoint is not written. A page has the time of its first event, so it
// takes no further ones once it has lost any. Otherwise a webhook that keeps up could seem to be late.
void Scheduler::balance_pages()
{
    for (auto &[place, removed] : changes_.removed) {
        if (Endpoint &endpoint = endpoints_.at(place.first); place.second == endpoint.state.next_page)
            endpoint.close_page();
        const auto appended = changes_.appended.find(place);
        if (appended == changes_.appended.end())
            continue;
        std::unordered_set<std::int64_t> written(removed.begin(), removed.end());
        std::erase_if(appended->second, [&](std::int64_t id) { return written.erase(id) > 0; });
        removed.assign(written.begin(), written.end());
    }
    for (Pages *pages : {&changes_.appended, &changes_.removed})
        std::erase_if(*pages, [](const auto &page) { return page.second.empty(); });
}

// Each read of the log costs a checkpoint, so a busy endpoint waits until it has room for many events.
void Scheduler::await_deferred(Endpoint &endpoint)
{
    const bool is_worthwhile = room(endpoint) >= (endpoint.queue.empty() ? 1 : events_per_look);
    if (endpoint.state.deferred > 0 && is_worthwhile && !std::exchange(endpoint.needs_deferred, true))
        needs_deferred_.push_back(endpoint.config.id);
}

const Endpoint &Scheduler::next_to_catch_up()
{
    Endpoint &endpoint = endpoints_.at(needs_deferred_.front());
    needs_deferred_.pop_front();
    return endpoint; // it stays marked, so that adding its events does not list it again
}

void Scheduler::took_deferred(WebhookId id, bool has_more)
{
    Endpoint &endpoint = endpoints_.at(id);
    if (!has_more && std::exchange(endpoint.state.deferred, 0) != 0)
        changes_.touched.insert(id); // someone has deleted pages
    endpoint.needs_deferred = false;
    await_deferred(endpoint);
}

void Scheduler::forget(Delivery delivery, bool is_lost, WallTime now)
{
    const WebhookId id = delivery.webhook;
    State &state = endpoints_.at(id).state;
    changes_.touched.insert(id);
    --(delivery.stored ? state.backlog : state.deferred);
    if (is_lost) {
        ++state.dropped;
        changes_.lost[id].push_back(delivery.event);
        note_dropped(id, 1, "they are missing from the log", now);
    }
    remove_from_list(delivery);
    write_behind(std::move(delivery), false);
}

void Scheduler::note_dropped(WebhookId id, std::int64_t events, const char *reason, WallTime now)
{
    counts_.discarded += events;
    changes_.touched.insert(id);
    notify({Notice::Kind::dropping, id, reason}, now);
}

} // namespace outbox::webhook
