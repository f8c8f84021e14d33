// outbox.verify(): does what was captured add up to what became of it? Two accounts that know nothing of each other are
// compared: the log, of which positions say what is pending, and outbox.tally, where lanes count what they settle
// (tally.hpp). Both are read in one snapshot, and a lane writes both in one transaction, so it holds at any time, under
// load too.
#include "log/citus_nodes.hpp"
#include "log/unix_time.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/query.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/store/tally_table.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_verify)

namespace outbox::relay {

namespace {

// The first whole minute of which everything is there: after what was truncated, of which highest_id was the last
// event, and not before the relay was made. The relay `default` makes itself, for whatever is in the log. What is older
// than the log came parked, with a dump.
constexpr const char *first_minute_query = R"sql(
SELECT greatest((SELECT ceil(extract(epoch FROM max(truncated_until)) / 60) + 1 FROM outbox.slice),
                (SELECT max(highest_id) / 60000000 + 1 FROM outbox.slice WHERE highest_id > 0),
                (SELECT floor(extract(epoch FROM created_at) / 60) FROM outbox.relay WHERE relay_id = $1::integer AND relay_id <> 1),
                (SELECT floor(extract(epoch FROM min(since)) / 60) FROM outbox.slice),
                0)::bigint
)sql";

// $1 relay, $2 and $3 first minute and the one after the last. An event that was skipped while it was in flight may
// have been delivered all the same, and then counts on both sides.
constexpr const char *verify_query = R"sql(
WITH relay AS MATERIALIZED (
    SELECT coalesce(max(lanes), 1) AS lanes FROM outbox.relay WHERE relay_id = $1::integer
), lane AS MATERIALIZED (
    SELECT l.lane, coalesce(p.done, '1:1:') AS done, p.upper, p.last_id, p.ahead_id,
           coalesce(p.outstanding, '{}') + '{}' AS outstanding -- computed, or it would be decompressed for each event
      FROM relay CROSS JOIN generate_series(0, lanes - 1) AS l (lane)
      LEFT JOIN LATERAL (SELECT * FROM outbox.progress
                          WHERE relay_id = $1::integer AND lane = l.lane ORDER BY seq DESC LIMIT 1) AS p ON true
), logged AS (
    SELECT id / 60000000 AS minute, event_type, count(*) AS captured,
           count(*) FILTER (WHERE (id <@ outstanding
                                   OR NOT (pg_visible_in_snapshot(xid, done)
                                           OR coalesce(id <= last_id AND pg_visible_in_snapshot(xid, upper), false)))
                              AND id IS DISTINCT FROM ahead_id
                              AND NOT EXISTS (SELECT FROM outbox.parked WHERE relay_id = $1::integer AND id = e.id)) AS pending
      FROM (SELECT *, CASE lanes WHEN 1 THEN 0
                                 ELSE outbox.lane_of_key(lanes, id, entity_type, entity_id, ordering_key) END AS lane
              FROM outbox.event, relay
             WHERE id >= $2::bigint * 60000000 AND id < $3::bigint * 60000000) AS e
      JOIN lane USING (lane)
     GROUP BY 1, 2
), aside AS (
    SELECT id / 60000000 AS minute, event_type, count(*) FILTER (WHERE state = 'parked') AS parked,
           count(*) FILTER (WHERE state = 'dead') AS dead, count(*) FILTER (WHERE reason = 'skipped') AS skipped
      FROM outbox.parked
     WHERE relay_id = $1::integer AND id >= $2::bigint * 60000000 AND id < $3::bigint * 60000000
     GROUP BY 1, 2
), tallied AS (
    SELECT extract(epoch FROM minute)::bigint / 60 AS minute, event_type, sum(events)::bigint AS settled
      FROM outbox.tally
     WHERE relay_id = $1::integer
       AND minute >= to_timestamp($2::bigint * 60) AND minute < to_timestamp($3::bigint * 60)
     GROUP BY 1, 2
), compared AS (
    SELECT *, coalesce(settled, 0) + coalesce(pending, 0) + coalesce(parked, 0) + coalesce(dead, 0)
              - coalesce(captured, 0) AS surplus
      FROM logged FULL JOIN aside USING (minute, event_type) FULL JOIN tallied USING (minute, event_type)
), judged AS (
    SELECT *, greatest(surplus - coalesce(skipped, 0), 0) AS unknown, greatest(-surplus, 0) AS missing FROM compared
)
SELECT event_type, coalesce(sum(captured), 0), coalesce(sum(settled), 0), coalesce(sum(pending), 0),
       coalesce(sum(parked), 0), coalesce(sum(dead), 0),
       nullif(concat_ws('; ',
           CASE WHEN sum(unknown) > 0
                THEN format('%s more are accounted for than the log has, the first in the minute of %s', sum(unknown),
                            to_timestamp(min(minute * 60) FILTER (WHERE unknown > 0))) END,
           CASE WHEN sum(missing) > 0
                THEN format('%s are neither settled nor waiting, the first in the minute of %s', sum(missing),
                            to_timestamp(min(minute * 60) FILTER (WHERE missing > 0))) END), '')
  FROM judged
 GROUP BY event_type
 ORDER BY event_type
)sql";

constexpr std::int64_t last_minute = std::int64_t{1} << 37; // ids end below it

std::int64_t minute_of(TimestampTz time)
{
    if (TIMESTAMP_IS_NOEND(time))
        return last_minute;
    return std::clamp<std::int64_t>(log::to_unix_microseconds(time) / id_minute, 0, last_minute);
}

void say_when_it_begins(std::int64_t minute)
{
    const TimestampTz time = (minute * 60 - log::to_unix_microseconds(0) / USECS_PER_SEC) * USECS_PER_SEC;
    pg::call([&] {
        ereport(NOTICE, errmsg("only events captured since %s can be verified", timestamptz_to_str(time)),
                errdetail("Earlier events were truncated, or captured before the relay was created."));
    });
}

} // namespace

} // namespace outbox::relay

Datum outbox_verify(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay"});
    pg::require_new_snapshots("outbox.verify", "Events truncated after the transaction's snapshot would be missing.");
    pg::compat::init_materialized_srf(fcinfo);
    const std::int64_t since = PG_ARGISNULL(1) ? 0 : relay::minute_of(PG_GETARG_TIMESTAMPTZ(1));
    const std::int64_t until = PG_ARGISNULL(2) ? relay::last_minute : relay::minute_of(PG_GETARG_TIMESTAMPTZ(2)) + 1;
    pg::entry([&] {
        const std::string relay_id = std::to_string(relay::find_relay(pg::text_argument(fcinfo, 0)));
        log::warn_of_other_nodes();
        // So that nothing is truncated between two looks.
        pg::query("LOCK TABLE outbox.event, outbox.tally IN ACCESS SHARE MODE");
        const std::int64_t first = std::stoll(*pg::query(relay::first_minute_query, {relay_id}).front().front());
        if (since > 0 && since < first)
            relay::say_when_it_begins(first);
        for (const pg::Row &row :
             pg::query(relay::verify_query, {relay_id, std::to_string(std::max(since, first)), std::to_string(until)}))
            pg::store_row(fcinfo, row);
    });
    return Datum{0};
}
