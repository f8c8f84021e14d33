// How the scheduler leaves the events of a full endpoint in the log, and when it takes them up again.
#include "relay/webhook/scheduler.hpp"

namespace outbox::webhook {

namespace {

// Above max_backlog. A successful ping ends the retries of an event that blocks the whole backlog.
constexpr int room_for_pings = 10;

// A ping has no ordering key, so it may overtake the deferred events.
bool has_room_for(const Endpoint &endpoint, const log::EventView &event)
{
    if (event.event_type == ping_type)
        return endpoint.room() + room_for_pings > 0;
    return endpoint.room() > 0 && endpoint.state.deferred == 0;
}

} // namespace

bool Scheduler::hold_for(WebhookId id, const log::EventView &event, WallTime now)
{
    Endpoint &endpoint = endpoints_.at(id);
    if (!endpoint.config.options.withholds(event))
        return false;
    if (!endpoint.is_held())
        endpoint.state.held_at = now;
    notify({Notice::Kind::held, id}, now);
    return true;
}

bool Scheduler::admit(WebhookId id, const log::EventView &event, WallTime now)
{
    Endpoint &endpoint = endpoints_.at(id);
    if (!hold_for(id, event, now) && has_room_for(endpoint, event))
        return true;
    State &state = endpoint.state;
    changes_.touched.insert(id);
    changes_.deferred[{id, state.next_page}].push_back(event.id.value);
    spilled_bytes_ += sizeof(event.id.value);
    ++state.deferred;
    if (++endpoint.ids_in_page == ids_per_page) {
        ++state.next_page;
        endpoint.ids_in_page = 0;
    }
    await_deferred(endpoint);
    return false;
}

// Each read of the log costs a checkpoint, so a busy endpoint waits until it has room for many events. One that has
// nothing to send takes any room, because the rest of its backlog may be blocked. An inactive one fills its room too:
// a stored delivery is safe from the log's retention.
void Scheduler::await_deferred(Endpoint &endpoint)
{
    const int worthwhile = std::min(ids_per_page, (endpoint.config.options.max_backlog + 1) / 2);
    const bool has_room = endpoint.room() >= (endpoint.queue.empty() ? 1 : worthwhile);
    if (endpoint.state.deferred > 0 && has_room && !endpoint.is_held() && !std::exchange(endpoint.needs_deferred, true))
        needs_deferred_.push_back(endpoint.config.id);
}

const Endpoint &Scheduler::next_to_catch_up()
{
    Endpoint &endpoint = endpoints_.at(needs_deferred_.front());
    needs_deferred_.pop_front();
    return endpoint; // it stays marked, so that adding its events does not list it again
}

void Scheduler::took_deferred(TakenIds taken, WallTime now)
{
    Endpoint &endpoint = endpoints_.at(taken.webhook);
    State &state = endpoint.state;
    if (taken.count > 0)
        state.deferred = std::max<std::int64_t>(state.deferred - taken.count, 0);
    else if (endpoint.room() > 0 && !endpoint.is_held())
        state.deferred = 0;
    state.dropped += std::ssize(taken.lost);
    note_lost(taken.webhook, std::ssize(taken.lost), now);
    changes_.touched.insert(taken.webhook);
    changes_.taken.push_back(std::move(taken));
    endpoint.needs_deferred = false;
    await_deferred(endpoint);
}

void Scheduler::note_lost(WebhookId id, std::int64_t events, WallTime now)
{
    if (events == 0)
        return;
    counts_.discarded += events;
    changes_.touched.insert(id);
    notify({Notice::Kind::dropping, id, "the log no longer has the events that it had no room for"}, now);
}

} // namespace outbox::webhook
