#include "pull/log_room.hpp"

#include "pg/encoding.hpp"
#include "pg/typed_query.hpp"

namespace outbox::pull {

// A small log is full too when a relay has been paused for longer than the retention, but that endangers nothing. The
// disk keeps room for several batches of the largest size, with their WAL.
std::string nearby_log_limit()
{
    static pg::Query<std::string> select(R"sql(
        SELECT 'the disk of the log has less than 128 MB free' WHERE outbox.free_disk_space('outbox.event_0') < 128 * 1024 * 1024
        UNION ALL
        SELECT format('the log is near the max_retained of relay "%s"', relay)
          FROM outbox.database_problems() WHERE problem = 'events soon lost'
        UNION ALL
        SELECT 'the log is above outbox_relay.retention_size, and no slice can be removed'
         WHERE outbox.log_size() > pg_size_bytes(current_setting('outbox_relay.retention_size'))
           AND EXISTS (SELECT FROM outbox.database_problems() WHERE problem = 'log full')
         LIMIT 1)sql");
    const auto limits = select();
    return limits.empty() ? "" : pg::utf8(std::get<0>(limits.front()));
}

} // namespace outbox::pull
