#include "relay/store/log_probes.hpp"

#include "base/probe_hints.hpp"
#include "log/owned_event.hpp"
#include "relay/store/inheritance.hpp"
#include "relay/store/parked_table.hpp"

extern "C" {
#include "storage/proc.h"
}

#include <map>
#include <random>

namespace outbox::relay {

namespace {

constexpr std::chrono::seconds probe_interval{1};
// A consumer's client waits for the search, and a broker for the lane's heartbeats.
constexpr std::chrono::seconds longest_log_search{10};
constexpr std::chrono::seconds longest_search_rest{60};
constexpr int rest_per_search_time = 15;

// The possible probes of one tenant and event type.
struct OriginEvents {
    std::int64_t count = 0;
    log::EventId newest;
    log::EventId sample;
};

// Takes the events of the backlog in order, and keeps a few that are the oldest undelivered ones of their keys.
class ProbeSearch {
  public:
    void note(const log::EventView &head, bool is_candidate)
    {
        const OrderingKey key = ordering_key_of(head);
        if (key) {
            auto bit = has_key_[(*key ^ (*key >> 32)) % has_key_.size()];
            is_candidate &= !bit;
            bit = true;
        }
        if (is_candidate) {
            const Origin origin = Origin::of(head.workspace_id.value_or(""), head.event_type);
            chunk_.push_back({head.id, key, {origin.tenant, origin.type}});
        }
    }

    // The failing keys must not take the places of the others. Beside many candidates, a few of them do no harm.
    void end_chunk(int relay_id)
    {
        std::set<std::uint64_t> keys;
        for (const Candidate &each : chunk_)
            if (const auto known = origins_.find(each.origin);
                each.key && (known == origins_.end() || known->second.count < many_candidates))
                keys.insert(*each.key);
        const std::vector<std::uint64_t> found = find_parked_keys(relay_id, keys);
        const std::set<OrderingKey> parked(found.begin(), found.end());
        for (const Candidate &each : std::exchange(chunk_, {})) {
            if (parked.contains(each.key))
                continue;
            if (origins_.size() == most_origins)
                origins_.erase(origins_.begin());
            OriginEvents &events = origins_[each.origin];
            events.newest = each.id;
            if (random_() % ++events.count == 0)
                events.sample = each.id;
        }
    }

    // Half are the newest events of the rarest origins. The others are random, so that no bad ones can hide a good one
    // from every search.
    std::vector<log::EventId> choose(std::size_t most)
    {
        std::vector<OriginEvents> found;
        found.reserve(origins_.size());
        for (const auto &[origin, events] : origins_)
            found.push_back(events);
        std::vector<log::EventId> ids;
        std::ranges::sort(found, {}, &OriginEvents::count);
        for (std::size_t place = 0; place < std::min(found.size(), most / 2); ++place)
            ids.push_back(found[place].newest);
        std::ranges::shuffle(found, random_);
        for (const OriginEvents &events : found)
            if (ids.size() < most && std::ranges::find(ids, events.sample) == ids.end())
                ids.push_back(events.sample);
        return ids;
    }

  private:
    using OriginKey = std::pair<std::uint32_t, std::uint32_t>;
    struct Candidate {
        log::EventId id;
        OrderingKey key;
        OriginKey origin;
    };
    static constexpr std::size_t most_origins = 10'000;
    static constexpr std::int64_t many_candidates = 1000;

    std::vector<bool> has_key_ = std::vector<bool>(1 << 25); // a collision only hides a candidate
    std::vector<Candidate> chunk_;
    std::map<OriginKey, OriginEvents> origins_;
    std::minstd_rand random_{std::random_device()()};
};

} // namespace

// An event that an earlier search has seen is left out for a while, because each try at a broker may leave a duplicate.
void LogProbes::search(int relay_id, log::WindowReader reader, const log::EventSink::Screen &is_wanted)
{
    const Clock::time_point began = Clock::now();
    const log::EventId known = began < next_repeat_ ? searched_to_ : log::EventId{};
    if (known == log::EventId{})
        next_repeat_ = began + FailurePolicy::longest_probe_wait;
    // A search that is canceled would begin again with the client's next call.
    const std::chrono::milliseconds patience(StatementTimeout > 0 ? StatementTimeout / 2 : INT_MAX);
    const Clock::time_point deadline = began + std::min<Clock::duration>(patience, longest_log_search);
    ProbeSearch found;
    const log::EventSink::Screen note = [&](const log::EventView &head) {
        if (is_wanted(head))
            found.note(head, head.id > known);
        searched_to_ = std::max(searched_to_, head.id);
        return false;
    };
    for (bool has_more = true; has_more && Clock::now() < deadline; found.end_chunk(relay_id))
        has_more = reader.read({.rows = 10'000, .bytes = SIZE_MAX}, {}, note) == log::WindowReader::Chunk::more;
    const std::vector<log::EventId> ids = found.choose(candidates_.size());
    std::ranges::reverse_copy(ids, candidates_.begin());
    count_ = ids.size();
    next_search_ =
        Clock::now() + std::min<Clock::duration>(rest_per_search_time * (Clock::now() - began), longest_search_rest);
}

// The lane may have moved since the search, so each candidate is checked when its turn comes.
void LogProbes::read_next(int relay_id, const log::WindowReader &reader, const log::EventSink::Screen &is_wanted,
                          const log::EventSink::Function &sink)
{
    if (count_ == 0 && Clock::now() >= next_search_)
        search(relay_id, reader, is_wanted);
    std::optional<log::OwnedEvent> probe;
    while (count_ > 0 && !probe) {
        read_from_log(candidates_.at(--count_), [&](const log::EventView &event) { probe.emplace(event); });
        if (probe &&
            (reader.position().has_settled(probe->id, probe->xid) || !is_wanted(*probe) ||
             !is_owed_to_relay(*probe, relay_id) || is_or_follows_parked(relay_id, probe->id, ordering_key_of(*probe))))
            probe.reset();
    }
    next_at_ = std::max(Clock::now() + probe_interval, count_ == 0 ? next_search_ : next_at_);
    if (probe)
        sink(*probe);
}

} // namespace outbox::relay
