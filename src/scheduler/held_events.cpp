#include "scheduler/held_events.hpp"

#include "pg/catalog_version.hpp"
#include "pg/typed_query.hpp"
#include "relay/message/ordering_key.hpp"
#include "relay/store/excluded_events.hpp"
#include "relay/store/log_room.hpp"
#include "relay/store/parked_table.hpp"

namespace outbox::scheduler {

namespace {

// A relay that has caught up since its last loss is protected again.
bool is_losing_events(int relay_id)
{
    static pg::Query<> select(R"sql(
        SELECT FROM outbox.relay AS r, outbox.slice AS s, outbox.unsettled_in(s.slice) AS u
         WHERE r.relay_id = $1 AND u.relay_id = $1 AND coalesce(s.since, '-infinity') <= r.lost_at LIMIT 1)sql");
    return pg::has_catalog(pg::Catalog::v1_5) && !select({relay_id}).empty();
}

} // namespace

std::vector<FullRelay> load_full_relays()
{
    std::vector<FullRelay> relays;
    for (const auto &[relay_id, description] : relay::nearby_relay_limits())
        if (!is_losing_events(relay_id))
            relays.push_back({relay::in_database(description), relay::load_filter(relay_id)});
    return relays;
}

bool HeldEvents::holds(std::int64_t number, const log::EventView &event)
{
    const relay::OrderingKey key = relay::ordering_key_of(event);
    const auto wanting = std::ranges::find_if(relays_, [&](const FullRelay &one) { return one.filter.passes(event); });
    if (wanting == relays_.end() && (!key || !keys_.contains(*key)))
        return false;
    if (empty())
        reason_ = wanting->reason;
    numbers_.insert(number);
    if (key)
        keys_.insert(*key);
    return true;
}

} // namespace outbox::scheduler
