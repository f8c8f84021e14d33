#include "worker/notes.hpp"

#include "worker/registry.hpp"

#include <map>

namespace outbox::worker::notes {

using relay::Clock;

namespace {

struct Note {
    std::uint64_t value;
    Clock::time_point expires_at;
};

struct SharedNote {
    const relay::WorkerSlot *owner; // null: unused
    std::size_t topic;
    Note note;
};

// Most workers have fewer than three notes. If they do not all fit, a warning or a duty is repeated.
constexpr std::size_t capacity = 8192;

std::span<SharedNote> shared;
std::map<std::size_t, Note> own; // by the hash of the topic

std::size_t hash_of(std::string_view topic)
{
    return std::hash<std::string_view>()(topic);
}

void remove_expired(Clock::time_point now)
{
    std::erase_if(own, [&](const auto &entry) { return entry.second.expires_at <= now; });
}

} // namespace

bool add(std::string_view topic, Duration lifetime, std::uint64_t value)
{
    if (find(topic) == value)
        return false;
    const auto now = Clock::now();
    remove_expired(now);
    own[hash_of(topic)] = {value, lifetime == forever ? Clock::time_point::max() : now + lifetime};
    return true;
}

std::optional<std::uint64_t> find(std::string_view topic)
{
    const auto found = own.find(hash_of(topic));
    if (found == own.end() || found->second.expires_at <= Clock::now())
        return std::nullopt;
    return found->second.value;
}

bool remove(std::string_view topic)
{
    const bool existed = find(topic).has_value();
    own.erase(hash_of(topic));
    return existed;
}

void add_time(std::string_view topic, Clock::time_point time)
{
    add(topic, forever, static_cast<std::uint64_t>(time.time_since_epoch().count()));
}

std::optional<Clock::time_point> find_time(std::string_view topic)
{
    const auto value = find(topic);
    return value ? std::optional(Clock::time_point(Duration(static_cast<Duration::rep>(*value)))) : std::nullopt;
}

pg::SharedArea shared_area()
{
    const auto attach = [](void *memory, bool, LWLockPadded *) {
        shared = {static_cast<SharedNote *>(memory), capacity};
    };
    return {"outbox_relay notes", capacity * sizeof(SharedNote), attach};
}

void hand_over(const relay::WorkerSlot &slot)
{
    remove_expired(Clock::now());
    auto next = own.begin();
    for (SharedNote &place : shared) {
        if (next == own.end())
            return;
        // The worker of a slot that was given back does not return for its notes.
        if (place.owner == nullptr || !OidIsValid(place.owner->key.database)) {
            place = {&slot, next->first, next->second};
            ++next;
        }
    }
}

void take_over(const relay::WorkerSlot &slot)
{
    const bool is_next_turn = slot.turn.yielded_at.has_value();
    for (SharedNote &place : shared) {
        if (place.owner != &slot)
            continue;
        if (is_next_turn)
            own[place.topic] = place.note;
        place.owner = nullptr;
    }
}

} // namespace outbox::worker::notes
