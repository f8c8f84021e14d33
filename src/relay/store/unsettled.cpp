// outbox.unsettled(): which events a relay has yet to settle, of those that were committed at some time.
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/query.hpp"
#include "relay/store/relay_table.hpp"

extern "C" {
#include "utils/builtins.h"
}

OUTBOX_SQL_FUNCTION(outbox_unsettled)

namespace outbox::relay {

namespace {

// $1 relay, $2 snapshot, $3 limit. Of each lane, where the indexes find what it has not settled: behind its position,
// up to the snapshot, and in what that names as outstanding. The query must stop at the first rows it finds, and find
// none quickly.
constexpr const char *unsettled_query = R"sql(
SELECT event_type, count(*)
  FROM (SELECT e.event_type
          FROM (SELECT coalesce(max(lanes), 1) AS lanes FROM outbox.relay WHERE relay_id = $1::integer) AS r
         CROSS JOIN generate_series(0, r.lanes - 1) AS l (lane)
          LEFT JOIN LATERAL (SELECT * FROM outbox.progress
                              WHERE relay_id = $1::integer AND lane = l.lane ORDER BY seq DESC LIMIT 1) AS p ON true
         CROSS JOIN LATERAL (SELECT coalesce(p.done, '1:1:') AS done) AS d
         CROSS JOIN LATERAL (
               SELECT * FROM outbox.event
                WHERE xid = ANY (ARRAY(SELECT pg_snapshot_xip(d.done)))
               UNION ALL
               SELECT * FROM outbox.event
                WHERE xid >= pg_snapshot_xmax(d.done) AND xid < pg_snapshot_xmax($2::pg_snapshot)
               UNION ALL
               SELECT e.* FROM unnest(p.outstanding) AS o, outbox.event AS e
                WHERE id >= lower(o) AND id < upper(o) AND pg_visible_in_snapshot(xid, d.done)) AS e
         WHERE pg_visible_in_snapshot(e.xid, $2::pg_snapshot)
           AND l.lane = outbox.lane_of($1::integer, e.id, e.event_type, e.entity_type, e.entity_id, e.ordering_key,
                                       e.initiator_type)
           AND coalesce(e.headers ->> 'outbox-to-relay' = $1::integer::text, true)
           AND outbox.state_of($1::integer, l.lane::smallint, e.id, e.xid) <> 'processed'
         LIMIT $3::integer) AS e
 GROUP BY event_type
)sql";

} // namespace

} // namespace outbox::relay

Datum outbox_unsettled(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay", "committed_in", "most"});
    pg::compat::init_materialized_srf(fcinfo);
    pg::entry([&] {
        const int id = relay::find_relay(pg::text_argument(fcinfo, 0));
        if (const auto found = relay::load_relay(id); found && found->is_dormant)
            return;
        const std::string relay_id = std::to_string(id);
        const std::string snapshot =
            pg::call([&] { return DatumGetCString(DirectFunctionCall1(pg_snapshot_out, PG_GETARG_DATUM(1))); });
        const std::string most = std::to_string(PG_GETARG_INT32(2));
        for (const pg::Row &row : pg::query(relay::unsettled_query, {relay_id, snapshot, most}))
            pg::store_row(fcinfo, row);
    });
    return Datum{0};
}
