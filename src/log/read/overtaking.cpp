#include "log/read/overtaking.hpp"

#include <algorithm>

namespace outbox::log {

namespace {

// 4 MB. With 1,000,000 keys, it takes about one other key in 2,000 for one of them.
constexpr std::size_t filter_words = 1 << 19;

// All bits of a value are in one word, so it costs one cache miss. Its lowest 19 bits choose the word.
std::uint64_t filter_bits(std::uint64_t value)
{
    std::uint64_t bits = 0;
    for (int shift = 22; shift < 64; shift += 6)
        bits |= std::uint64_t{1} << ((value >> shift) % 64);
    return bits;
}

// Two further values for the filter: the entity type has an event, and it has one without a key.
std::uint64_t any_event_of(std::uint64_t entity_type)
{
    return entity_type;
}

std::uint64_t keyless_event_of(std::uint64_t entity_type)
{
    return ~entity_type;
}

} // namespace

void Overtaking::block(const EventKey &event)
{
    filter_.resize(filter_words);
    const auto add = [&](std::uint64_t value) { filter_[value % filter_words] |= filter_bits(value); };
    if (event.key)
        add(*event.key);
    if (event.entity_type)
        add(any_event_of(*event.entity_type));
    if (event.entity_type && !event.key)
        add(keyless_event_of(*event.entity_type));
}

bool Overtaking::is_blocked(const EventKey &event) const
{
    const auto has = [&](std::uint64_t value) {
        return !filter_.empty() && (~filter_[value % filter_words] & filter_bits(value)) == 0;
    };
    if (!event.key)
        return event.entity_type && has(any_event_of(*event.entity_type));
    return has(*event.key) || (event.entity_type && has(keyless_event_of(*event.entity_type)));
}

Overtaking::Candidates::iterator Overtaking::hold_back(Candidates::iterator candidate)
{
    held_.insert(candidate->first);
    for (const EventKey &event : candidate->second.events)
        block(event);
    events_ -= candidate->second.events.size();
    bytes_ -= candidate->second.bytes;
    return candidates_.erase(candidate);
}

void Overtaking::add_of_window(const EventKey &event)
{
    window_.insert(event.xid);
    block(event);
}

void Overtaking::add_later(const EventKey &event)
{
    if (held_.contains(event.xid))
        return block(event);
    Candidate &candidate = candidates_[event.xid];
    candidate.events.push_back(event);
    candidate.bytes += event.bytes;
    ++events_;
    bytes_ += event.bytes;
    while (events_ > max_events_)
        hold_back(
            std::ranges::max_element(candidates_, {}, [](const auto &each) { return each.second.events.size(); }));
    while (bytes_ > max_bytes_)
        hold_back(std::ranges::max_element(candidates_, {}, [](const auto &each) { return each.second.bytes; }));
}

// The order among the candidates is not known. So one that is held back also holds all that share a key with it.
std::optional<Position> Overtaking::decide(const Position &position, const Snapshot &now)
{
    const auto must_wait = [&](const Candidate &candidate) {
        return std::ranges::any_of(candidate.events, [&](const EventKey &event) { return is_blocked(event); });
    };
    for (std::size_t before = 0; before != candidates_.size() && !has_failed();) {
        before = candidates_.size();
        for (auto each = candidates_.begin(); each != candidates_.end();)
            each = must_wait(each->second) ? hold_back(each) : std::next(each);
    }
    const bool may_overtake = has_candidates() && !has_failed();
    candidates_.clear();
    events_ = bytes_ = 0;
    if (!may_overtake || !position.open || position.ahead)
        return std::nullopt;
    Snapshot upper = now;
    for (const std::uint64_t xid : held_)
        upper.hide(xid);
    Snapshot done = upper;
    for (const std::uint64_t xid : window_)
        done.hide(xid);
    return Position{std::move(done), OpenWindow{std::move(upper), position.open->last}, position.outstanding};
}

} // namespace outbox::log
