#include "relay/store/inheritance.hpp"

#include "log/header_names.hpp"
#include "pg/typed_query.hpp"
#include "relay/message/replayed.hpp"

#include <map>

namespace outbox::relay {

namespace {

constexpr std::int64_t all_destinations = 0;

struct InheritedSource {
    std::map<std::int64_t, std::int64_t> floors;
    std::map<std::pair<std::int64_t, std::string>, Fate> owed; // by destination and event_id
    std::int64_t expired_id = 0;
};

std::string inherited_version;
std::map<std::string, InheritedSource> inherited_sources;

} // namespace

void refresh_inheritance(const std::string &version)
{
    if (version == inherited_version)
        return;
    std::map<std::string, InheritedSource> sources;
    for (auto &[source, destination, floor, expired_id, event_id, state] :
         pg::select<std::string, std::int64_t, std::optional<std::int64_t>, std::optional<std::int64_t>, pg::Value,
                    pg::Value>(
             "SELECT source, destination_id, floor, expired_id, event_id, state FROM outbox.inherited_position")) {
        if (expired_id)
            sources[source].expired_id = *expired_id;
        if (floor)
            sources[source].floors[destination] = *floor;
        else
            sources[source].owed[{destination, event_id.value()}] = state == "pending"   ? Fate::pending
                                                                    : state == "skipped" ? Fate::skipped
                                                                                         : Fate::dead;
    }
    inherited_sources = std::move(sources);
    inherited_version = version;
}

// outbox.inherited_fate() decides the same in SQL.
Fate inherited_fate(const log::EventView &event, std::int64_t destination)
{
    const auto pulled = inherited_sources.empty() ? std::nullopt : find_header<std::string>(event, log::pulled_header);
    const std::size_t colon = pulled ? pulled->find(':') : std::string::npos;
    if (colon == std::string::npos || replay_of(event))
        return Fate::pending;
    const auto source = inherited_sources.find(pulled->substr(0, colon));
    if (source == inherited_sources.end())
        return Fate::pending;
    const auto &[floors, owed, expired_id] = source->second;
    if (const auto found = owed.find({destination, std::string(event.event_id)}); found != owed.end())
        return found->second;
    if (owed.contains({all_destinations, std::string(event.event_id)}))
        return Fate::pending; // the former server could not make an event of it
    const std::int64_t floor = floors.at(floors.contains(destination) ? destination : all_destinations);
    if (std::stoll(pulled->substr(colon + 1)) > floor)
        return Fate::pending;
    return event.id.value <= expired_id ? Fate::dead : Fate::delivered;
}

bool is_owed_to_relay(const log::EventView &event, int relay_id)
{
    return is_for_relay(event, relay_id) && inherited_fate(event, relay_id) == Fate::pending;
}

} // namespace outbox::relay
