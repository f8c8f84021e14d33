#include "relay/store/log_probes.hpp"

#include "base/probe_hints.hpp"
#include "log/owned_event.hpp"
#include "relay/message/audience.hpp"
#include "relay/store/parked_table.hpp"

#include <map>

namespace outbox::relay {

namespace {

constexpr std::chrono::seconds probe_interval{1};
// A consumer's client waits for the search, and a broker for the lane's heartbeats.
constexpr std::chrono::seconds longest_log_search{2};
constexpr int rest_per_search_time = 15;
constexpr std::size_t most_origins = 10'000;

struct OriginEvents {
    std::int64_t count = 0;
    log::EventId newest;
};

} // namespace

// Finds the newest possible probe of each tenant and event type, and keeps those of the rarest. An event that an
// earlier search has seen is left out for a while, because each try at a broker may leave a duplicate.
void LogProbes::search(log::WindowReader reader, const log::EventSink::Screen &is_wanted)
{
    const Clock::time_point began = Clock::now();
    const log::EventId known = began < next_repeat_ ? searched_to_ : log::EventId{};
    if (known == log::EventId{})
        next_repeat_ = began + FailurePolicy::longest_probe_wait;
    std::vector<bool> has_key(1 << 25); // a collision only hides a candidate
    std::map<std::pair<std::uint32_t, std::uint32_t>, OriginEvents> origins;
    const log::EventSink::Screen note = [&](const log::EventView &head) {
        if (!is_wanted(head))
            return false;
        bool is_first = true;
        if (const OrderingKey key = ordering_key_of(head)) {
            auto bit = has_key[(*key ^ (*key >> 32)) % has_key.size()];
            is_first = !bit;
            bit = true;
        }
        searched_to_ = std::max(searched_to_, head.id);
        if (is_first && head.id > known) {
            if (origins.size() == most_origins)
                origins.erase(origins.begin());
            const Origin origin = Origin::of(head.workspace_id.value_or(""), head.event_type);
            OriginEvents &events = origins[{origin.tenant, origin.type}];
            events = {events.count + 1, head.id};
        }
        return false;
    };
    while (reader.read({.rows = 10'000, .bytes = SIZE_MAX}, {}, note) == log::WindowReader::Chunk::more &&
           Clock::now() - began < longest_log_search) {
    }
    std::vector<OriginEvents> found;
    found.reserve(origins.size());
    for (const auto &[origin, events] : origins)
        found.push_back(events);
    std::ranges::sort(found, {}, &OriginEvents::count);
    count_ = std::min(found.size(), candidates_.size());
    for (std::size_t place = 0; place < count_; ++place)
        candidates_.at(count_ - 1 - place) = found[place].newest;
    next_search_ = Clock::now() + rest_per_search_time * (Clock::now() - began);
}

// The lane may have moved since the search, so each candidate is checked when its turn comes.
void LogProbes::read_next(int relay_id, const log::WindowReader &reader, const log::EventSink::Screen &is_wanted,
                          const log::EventSink::Function &sink)
{
    if (count_ == 0 && Clock::now() >= next_search_)
        search(reader, is_wanted);
    std::optional<log::OwnedEvent> probe;
    while (count_ > 0 && !probe) {
        read_from_log(candidates_.at(--count_), [&](const log::EventView &event) { probe.emplace(event); });
        if (probe &&
            (reader.position().has_settled(probe->id, probe->xid) || !is_wanted(*probe) ||
             !is_for_relay(*probe, relay_id) || is_or_follows_parked(relay_id, probe->id, ordering_key_of(*probe))))
            probe.reset();
    }
    next_at_ = std::max(Clock::now() + probe_interval, count_ == 0 ? next_search_ : next_at_);
    if (probe)
        sink(*probe);
}

} // namespace outbox::relay
