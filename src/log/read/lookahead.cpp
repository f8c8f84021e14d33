#include "log/read/lookahead.hpp"

#include "log/read/event_sink.hpp"
#include "log/read/window_query.hpp"
#include "pg/guard.hpp"

namespace outbox::log {

namespace {

constexpr std::chrono::milliseconds first_look_after{50};
constexpr std::chrono::milliseconds look_interval{10};

// Adds the events that `after` does not see, up to `until` or else up to now. Returns that snapshot.
Snapshot add_keys(Overtaking &overtaking, void (Overtaking::*add)(const EventKey &), const Snapshot &after,
                  const Snapshot *until)
{
    const std::string done = after.text();
    const std::string limit = until != nullptr ? until->text() : "";
    bool has_failed = false;
    const Sink<EventKey>::Function add_key = [&](const EventKey &event) {
        (overtaking.*add)(event);
        has_failed = overtaking.has_failed();
    };
    Sink<EventKey> keys(add_key);
    const ChunkQuery query{.step = Step::fresh,
                           .done = done.c_str(),
                           .done_running = after.xip,
                           .limit = until != nullptr ? limit.c_str() : nullptr,
                           .is_enough = &has_failed};
    const char *snapshot = pg::call([&] { return scan_keys(query, Sink<EventKey>::show, &keys); });
    keys.rethrow();
    return Snapshot::parse(snapshot);
}

} // namespace

std::optional<Position> Lookahead::look(const Position &position, std::size_t max_events, std::size_t max_bytes)
{
    // An error drops what is known, because a scan that did not finish has left keys out.
    std::optional<Window> window = std::exchange(window_, std::nullopt);
    if (!position.open || !position.outstanding.empty())
        return std::nullopt;
    // The events of a dump look like one large transaction, but are a backlog, which nothing overtakes.
    if (position.open->upper.xmax == carried_xid + 1)
        return std::nullopt;
    if (!window)
        window = Window{{max_events, max_bytes}, position.open->upper, Clock::now() + first_look_after};
    std::optional<Position> ahead;
    if (!window->overtaking.has_failed() && Clock::now() >= window->next_look) {
        ahead = look_beyond(position, *window);
        window->next_look = Clock::now() + look_interval;
    }
    window_ = std::move(window);
    return ahead;
}

std::optional<Position> Lookahead::look_beyond(const Position &position, Window &window)
{
    window.seen = add_keys(window.overtaking, &Overtaking::add_later, window.seen, nullptr);
    if (window.overtaking.has_candidates() && !std::exchange(window.is_scanned, true))
        add_keys(window.overtaking, &Overtaking::add_of_window, position.done, &position.newest());
    return window.overtaking.decide(position, window.seen);
}

} // namespace outbox::log
