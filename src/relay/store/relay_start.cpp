// A start is nothing but a position, so it is kept nowhere else:
//
//   now         done is the current snapshot: all that commits from now on, of transactions that are open, too
//   beginning   a window is open up to the current snapshot, read from its first id on
//   a time      the same, read from that time's first id on. What commits later comes whatever its id is
//
// Events of the transaction that creates the relay count as committed after that.
#include "relay/store/relay_start.hpp"

#include "base/values.hpp"
#include "log/read/progress.hpp"
#include "pg/query.hpp"
#include "relay/store/tally_table.hpp"

#include <limits>

namespace outbox::relay {

namespace {

constexpr const char *hint = "Use now, beginning, \"2 days ago\", or a timestamp like 2026-01-31 12:00:00+00.";

[[noreturn]] void refuse(const std::string &option, const std::string &start, const std::string &why)
{
    throw pg::Error("invalid value for option \"" + option + "\": \"" + start + "\"" + why,
                    ERRCODE_INVALID_PARAMETER_VALUE, hint);
}

// outbox.verify() looks at whole minutes: what was captured in this one, and lies before the start, counts as settled.
void tally_before(int relay_id, const log::Position &start)
{
    const log::Snapshot &seen = start.open ? start.open->upper : start.done;
    const std::int64_t last = start.open ? start.open->last.value : std::numeric_limits<std::int64_t>::max();
    pg::query("WITH before AS (SELECT id, event_type FROM outbox.event"
              "                 WHERE id >= (extract(epoch FROM date_trunc('minute', now())) * 1000000)::bigint"
              "                   AND id <= $2::bigint AND pg_visible_in_snapshot(xid, $3::pg_snapshot)) " OUTBOX_TALLY(
                  "before"),
              {std::to_string(relay_id), std::to_string(last), seen.text()});
}

} // namespace

log::EventId first_id_of(const std::string &option, const std::string &time, Future future)
{
    if (!parse_quantity(time, "") && parse_quantity(time, "seconds"))
        refuse(option, time, ": a duration needs \"ago\"");
    const auto rows =
        pg::query("SELECT isfinite(time), time > clock_timestamp(),"
                  " CASE WHEN isfinite(time) THEN floor(extract(epoch FROM time) * 1000000)::bigint END"
                  "  FROM (SELECT CASE WHEN $1 ~* '^ *-|ago *$' THEN clock_timestamp() + (SELECT $1)::interval"
                  " ELSE (SELECT $1)::timestamptz END) AS given (time)",
                  {time});
    const pg::Row &row = rows.front();
    if (row[0] != "t")
        refuse(option, time, ": timestamp must be finite");
    if (row[1] == "t" && future == Future::refused)
        refuse(option, time, ": timestamp is in the future");
    return {std::stoll(row[2].value())};
}

void record_start(int relay_id, int lanes, const std::string &options)
{
    const auto rows = pg::query("SELECT pg_current_snapshot(), pg_current_xact_id(),"
                                " (SELECT coalesce(max(id), 0) FROM outbox.event),"
                                " coalesce($1::jsonb ->> 'start', 'now'),"
                                " coalesce(jsonb_typeof($1::jsonb -> 'start'), 'null') IN ('null', 'string')",
                                {options});
    const pg::Row &row = rows.front();
    const std::string start = row[3].value();
    if (row[4] != "t")
        refuse("start", start, ": value must be a string");

    log::Snapshot now = log::Snapshot::parse(row[0].value());
    now.hide(std::stoull(row[1].value()));
    // What lies before the start counts as settled, and `highest` is the highest id of it.
    log::Progress progress;
    if (is_keyword(start, "now")) {
        progress.position.done = now;
        progress.highest = {std::stoll(row[2].value())};
    } else {
        progress.highest = {is_keyword(start, "beginning") ? 0 : first_id_of("start", start).value - 1};
        progress.position.open = log::OpenWindow{now, progress.highest};
    }
    for (int lane = 0; lane < lanes; ++lane)
        log::record_progress(relay_id, lane, progress);
    tally_before(relay_id, progress.position);
    pg::query("UPDATE outbox.relay SET start = $2::pg_snapshot, start_id = $3::bigint WHERE relay_id = $1::int",
              {std::to_string(relay_id), now.text(),
               is_keyword(start, "now") ? pg::Value{} : std::to_string(progress.highest.value)});
}

} // namespace outbox::relay
