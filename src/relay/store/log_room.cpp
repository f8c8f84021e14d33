#include "relay/store/log_room.hpp"

#include "pg/encoding.hpp"
#include "pg/typed_query.hpp"

namespace outbox::relay {

// - The disk keeps room for several batches of the largest size, with their WAL.
// - A log without a free slice is no danger while it is small. That happens when a relay is paused for days.
// - A pull asks five times a second. With AND instead of CASE, the planner would look for all problems first.
std::string nearby_common_limit()
{
    static pg::Query<std::string> select(R"sql(
        SELECT 'the disk of the log has less than 128 MB free' WHERE outbox.free_disk_space('outbox.event_0') < 128 * 1024 * 1024
        UNION ALL
        SELECT 'the log is above outbox_relay.retention_size, and no slice can be removed'
         WHERE CASE WHEN outbox.log_size() > pg_size_bytes(current_setting('outbox_relay.retention_size'))
                    THEN EXISTS (SELECT FROM outbox.database_problems() WHERE problem = 'log full') END
         LIMIT 1)sql");
    static pg::Query<std::string> select_for_webhooks(R"sql(
        SELECT 'a critical webhook is near max_retained' FROM outbox.webhooks_near_limit() JOIN outbox.webhooks USING (webhook_id)
         WHERE state = 'holding' OR outbox.is_critical(options) AND (state = 'active' OR since > now() - interval '5 minutes') LIMIT 1)sql");
    auto limits = select();
    if (limits.empty())
        limits = select_for_webhooks();
    return limits.empty() ? "" : pg::utf8(std::get<0>(limits.front()));
}

// Above max_retained, a relay loses whole slices, even the one that is written now. So its unsettled slices may have
// half of that size. outbox.health() warns later, and only of closed slices.
std::vector<RelayLimit> nearby_relay_limits()
{
    static pg::Query<int, std::string> select(R"sql(
        SELECT r.relay_id, format('the log is near the max_retained of relay "%s"', r.name)
          FROM outbox.relay AS r
         WHERE outbox.log_size() > outbox.max_retained(options) / 2
           AND (outbox.max_retained(options) / 2 < (SELECT sum(pg_total_relation_size(format('outbox.event_%s', slice)))
                                                      FROM outbox.slice, outbox.unsettled_in(slice) AS u WHERE u.relay_id = r.relay_id)
                OR r.name IN (SELECT relay FROM outbox.database_problems() WHERE problem = 'events soon lost'))
         ORDER BY r.relay_id)sql");
    std::vector<RelayLimit> limits;
    for (const auto &[relay_id, description] : select())
        limits.push_back({relay_id, pg::utf8(description)});
    return limits;
}

std::string nearby_log_limit()
{
    if (std::string limit = nearby_common_limit(); !limit.empty())
        return limit;
    const std::vector<RelayLimit> limits = nearby_relay_limits();
    return limits.empty() ? "" : limits.front().description;
}

} // namespace outbox::relay
