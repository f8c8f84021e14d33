#include "log/read/progress.hpp"

#include "pg/typed_query.hpp"

extern "C" {
#include "access/xlog.h"
}

namespace outbox::log {

namespace {

#define RECORDS                                                                                                        \
    "SELECT seq, settled, done, upper, last_id, outstanding, highest_id, timeline,"                                    \
    "       (extract(epoch FROM recorded_at - '2000-01-01 00:00:00+00') * 1000000)::bigint, ahead_id"                  \
    "  FROM outbox.progress WHERE relay_id = $1::int AND lane = $2::smallint"

Progress progress_of(const pg::Row &row)
{
    Progress progress;
    progress.seq = std::stoll(row[0].value());
    progress.settled = std::stoll(row[1].value());
    progress.position.done = Snapshot::parse(row[2].value());
    if (row[3])
        progress.position.open = OpenWindow{Snapshot::parse(*row[3]), {std::stoll(row[4].value())}};
    progress.position.outstanding = IdRanges::parse(row[5].value());
    progress.highest = {std::stoll(row[6].value())};
    progress.timeline = static_cast<std::uint32_t>(std::stoul(row[7].value()));
    progress.recorded_at = pg::time_of(row[8]);
    if (row[9])
        progress.position.ahead = EventId{std::stoll(*row[9])};
    return progress;
}

} // namespace

std::uint32_t current_timeline()
{
    return pg::call([] { return GetWALInsertionTimeLine(); });
}

std::optional<Progress> load_progress(int relay_id, int lane)
{
    using pg::Value;
    static pg::Query<Value, Value, Value, Value, Value, Value, Value, Value, Value, Value> last(
        RECORDS " ORDER BY seq DESC LIMIT 1");
    const auto rows = last({relay_id, lane});
    const auto of_values = [](const auto &...values) { return progress_of({values...}); };
    return rows.empty() ? std::nullopt : std::optional(std::apply(of_values, rows.front()));
}

std::vector<Progress> load_records(int relay_id, int lane, std::int64_t seq, std::int64_t count)
{
    std::vector<Progress> records;
    for (const pg::Row &row :
         pg::query("SELECT DISTINCT ON (seq) * FROM (" RECORDS
                   " AND seq >= $3::bigint) AS copies ORDER BY seq LIMIT $4::bigint",
                   {std::to_string(relay_id), std::to_string(lane), std::to_string(seq), std::to_string(count)}))
        records.push_back(progress_of(row));
    return records;
}

void record_progress(int relay_id, int lane, const Progress &progress)
{
    const Position &position = progress.position;
    pg::Value upper;
    pg::Value last;
    if (position.open) {
        upper = position.open->upper.text();
        last = std::to_string(position.open->last.value);
    }
    static pg::Query<> insert(
        "INSERT INTO outbox.progress (slice, relay_id, lane, seq, done, upper, last_id, outstanding, settled,"
        " highest_id, timeline, ahead_id)"
        " VALUES ((SELECT slice FROM outbox.slice WHERE writing), $1, $2, $3,"
        " $4::pg_snapshot, $5::pg_snapshot, $6::bigint, $7::int8multirange, $8, $9, $10, $11)");
    insert({relay_id, lane, progress.seq, position.done.text(), upper, last, position.outstanding.text(),
            progress.settled, progress.highest.value, std::int64_t{current_timeline()},
            position.ahead ? std::optional(position.ahead->value) : std::nullopt});
}

} // namespace outbox::log
