#include "relay/lane/retry_source.hpp"

#include "pg/settings.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/worker.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;
using transport::Clock;

namespace {

constexpr auto read_interval = 20ms;
constexpr auto walk_interval = 1s;
constexpr std::size_t rows_per_walk = 5000;

} // namespace

// The most entries that come from the disk at once.
std::size_t RetrySource::page_size() const
{
    return std::min<std::size_t>(lane_.config.parking.max_entries() / 10, 1000);
}

// Of more than max_parked rows, it takes the oldest, and those that have claims. The walk then begins with the newest,
// because they are the likeliest to lie outside a run of bad events.
void RetrySource::load_entries(Parking &parking, bool retries_now)
{
    const int relay_id = lane_.identity.relay_id;
    walked_to_ = {};
    walked_at_ = {};
    evictions_before_walk_.reset();
    std::optional<log::EventId> last;
    load_parked(relay_id, [&](ParkedRow row) {
        if (retries_now && row.reason == Reason::refused && row.next_attempt > wall_now())
            row.next_attempt = wall_now();
        if (lane_of(row.key, row.id, lane_.config.lanes) == lane_.identity.lane)
            parking.restore(row);
        if (parking.entries() == lane_.config.parking.max_entries())
            last = row.id;
        return !last;
    });
    const std::size_t rest = last ? count_parked_after(relay_id, *last) : 0;
    if (rest == 0)
        return;
    std::vector<log::EventId> claimed;
    ledger_.claims().for_each_unsettled([&](const Claim &claim) {
        if (claim.parked && claim.id > *last)
            claimed.push_back(claim.id);
    });
    for (const ParkedRow &row : load_by_ids(relay_id, claimed))
        parking.restore(row);
    parking.note_rows_on_disk(rest / lane_.config.lanes);
    walked_to_ = id_before_newest(relay_id, page_size());
}

void RetrySource::reload(bool probe_now)
{
    const int relay_id = lane_.identity.relay_id;
    Parking parking(lane_.config.parking, lane_.place.changes,
                    [this](const std::string &route) { return intake_.fails_by_route(route); });
    if (is_loaded_)
        parking.circuits().remember(ledger_.parking().circuits().policies());
    else
        parking.circuits().remember(lane_.display.counts().routes);
    std::int64_t &known_options = lane_.display.counts().options_hash;
    const bool has_new_options = known_options != 0 && known_options != lane_.config.options_hash;
    std::vector<log::EventId> skipped;
    in_transaction("reading parked events", [&] {
        require_extension(lane_.identity);
        if (!lane_.config.parking.dead_blocks)
            release_dead(relay_id);
        load_entries(parking, has_new_options);
        skipped = load_skipped(relay_id);
    });
    ledger_.reload(std::move(parking), std::move(skipped), probe_now || has_new_options, wall_now());
    known_options = lane_.config.options_hash;
    read_after_ = {};
    locked_out_ = false;
    is_loaded_ = true;
}

void RetrySource::share_policies() const
{
    if (!is_loaded_)
        return;
    RoutePolicies &shared = lane_.display.counts().routes;
    std::vector<RoutePolicy> policies = ledger_.parking().circuits().policies();
    policies.resize(shared.size());
    std::ranges::copy(policies, shared.begin());
}

bool RetrySource::read(std::size_t room)
{
    const Now now = Now::read();
    Parking &parking = ledger_.parking();
    std::vector<log::EventId> ids;
    std::vector<Claim> chunk;
    std::optional<log::EventId> last; // the ids after it were not read
    in_transaction("reading parked events", [&] {
        require_extension(lane_.identity);
        locked_out_ = !lock_parked(lane_.identity.relay_id); // a user's pending decision comes first
        if (locked_out_)
            return;
        ids = parking.due(room, now.wall);
        std::sort(ids.begin(), ids.end());
        last =
            read_parked(lane_.identity.relay_id, ids, pg::settings::kilobytes(pg::settings::batch_bytes),
                        [&](const log::EventView &event) { chunk.push_back(intake_.make_claim(event, now.steady)); });
    });
    read_after_ = now.steady + (locked_out_ ? parked_lock_interval : read_interval);

    auto claim = chunk.begin();
    for (const log::EventId id : ids)
        if (claim != chunk.end() && claim->id == id)
            ledger_.add_retry(std::move(*claim++));
        else if (last && id > *last)
            parking.unload(id, now.wall);
        else
            parking.forget(id, now.wall);
    return !chunk.empty();
}

// Goes through the table a page at a time, again and again, and adds the rows that have no entry. Each row thus gets
// its retries, and a repair drains them all.
void RetrySource::walk(std::set<std::uint64_t> &keys, std::vector<log::EventId> &ids)
{
    Parking &parking = ledger_.parking();
    const auto rows = list_parked(lane_.identity.relay_id, walked_to_, rows_per_walk);
    auto row = rows.begin();
    for (; row != rows.end() && keys.size() + ids.size() < page_size(); ++row) {
        const auto &[id, key] = *row;
        walked_to_ = id;
        if (lane_of(key, id, lane_.config.lanes) != lane_.identity.lane || parking.contains(id))
            continue;
        evictions_before_walk_.reset();
        if (!key)
            ids.push_back(id);
        else if (!parking.knows(*key))
            keys.insert(*key);
    }
    has_walk_found_rows_ = keys.size() + ids.size() > 0;
    walked_at_ = Clock::now();
    if (row != rows.end() || rows.size() == rows_per_walk)
        return;
    if (evictions_before_walk_ == parking.evictions())
        parking.note_all_in_memory();
    evictions_before_walk_ = parking.evictions();
    walked_to_ = {};
}

// The walk is quick only while it finds rows, and there is room for them.
RetrySource::Time RetrySource::next_walk() const
{
    const Parking &parking = ledger_.parking();
    if (!parking.has_rows_on_disk())
        return Time::max();
    const bool has_room = 2 * parking.entries() < lane_.config.parking.max_entries();
    return walked_at_ + (has_room && has_walk_found_rows_ ? 0s : walk_interval);
}

void RetrySource::swap_entries()
{
    Parking &parking = ledger_.parking();
    parking.shed(ledger_.claims());
    in_transaction("reading parked events", [&] {
        require_extension(lane_.identity);
        std::set<std::uint64_t> keys;
        std::vector<log::EventId> ids;
        if (next_walk() <= Clock::now())
            walk(keys, ids);
        const std::set<std::uint64_t> &wanted = parking.wanted_keys();
        const std::size_t wanted_keys = std::min(wanted.size(), rows_per_walk);
        std::copy_n(wanted.begin(), wanted_keys, std::inserter(keys, keys.end()));
        // The second row tells whether a key has more.
        const std::size_t per_key = 1 + std::max<std::size_t>(page_size() / std::max<std::size_t>(keys.size(), 1), 1);
        std::unordered_map<std::uint64_t, std::size_t> counts;
        const WallTime now = wall_now();
        for (const ParkedRow &row : load_by_ids(lane_.identity.relay_id, ids))
            parking.take_from_disk(row, now);
        for (const ParkedRow &row : load_by_keys(lane_.identity.relay_id, keys, per_key)) {
            parking.take_from_disk(row, now);
            ++counts[row.key.value()];
        }
        for (const std::uint64_t key : keys)
            parking.end_rows(key, counts[key] == per_key);
    });
}

RetrySource::Time RetrySource::next_swap() const
{
    const Parking &parking = ledger_.parking();
    if (!parking.wanted_keys().empty() || parking.must_shed())
        return {};
    return next_walk();
}

void RetrySource::expire(const Now &now)
{
    if (ledger_.parking().empty() || now.steady < expire_at_)
        return;
    ledger_.expire_unroutable(now.wall);
    expire_at_ = now.steady + std::clamp<Clock::duration>(lane_.config.parking.unroutable_ttl / 10, 100ms, 60s);
}

RetrySource::Time RetrySource::next_deadline(const Now &now) const
{
    const auto due = ledger_.parking().next_due(now.wall);
    // Outstanding events come first: one may precede a parked event of its key.
    if (!due || reader_.rereading())
        return Time::max();
    // A lane that is about to end leaves retries to its successors, unless they keep it from reading.
    if (lane_.config.limit && (reader_.at_limit() || !ledger_.parking().full()))
        return Time::max();
    return *due <= now.wall ? read_after_ : std::max<Time>(read_after_, now.steady + (*due - now.wall));
}

} // namespace outbox::relay
