#include "relay/lane/retry_source.hpp"

#include "pg/settings.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/worker.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;
using transport::Clock;

namespace {

constexpr auto read_interval = 20ms;

} // namespace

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
        load_parked(relay_id, [&](ParkedRow row) {
            if (has_new_options && row.reason == Reason::refused && row.next_attempt > wall_now())
                row.next_attempt = wall_now();
            if (lane_of(row.key, row.id, lane_.config.lanes) == lane_.identity.lane)
                parking.restore(row);
        });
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
