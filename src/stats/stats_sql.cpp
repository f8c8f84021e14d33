// outbox.stats(): a row per relay and lane. outbox.queue_stats(): a row per queue that a relay watches.
#include "pg/compat.hpp"
#include "pg/encoding.hpp"
#include "pg/extension.hpp"
#include "stats/lane_report.hpp"
#include "stats/visible_error.hpp"

#include <map>

extern "C" {
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"
}

OUTBOX_SQL_FUNCTION(outbox_stats)
OUTBOX_SQL_FUNCTION(outbox_queue_stats)
OUTBOX_SQL_FUNCTION(outbox_dead_letter_depth)
OUTBOX_SQL_FUNCTION(outbox_broker_risk)
OUTBOX_SQL_FUNCTION(outbox_lane_outcomes)

namespace outbox::stats {

namespace {

class RowBuilder {
  public:
    void text(const char *value) { add(*value != '\0' ? CStringGetTextDatum(value) : Datum{0}, *value == '\0'); }
    void int64(std::int64_t value) { add(Int64GetDatum(value), false); }
    void int64_unless(std::int64_t value, bool unknown) { add(Int64GetDatum(value), unknown); }
    void int64_unless_zero(std::int64_t value) { int64_unless(value, value == 0); }
    void int32_unless_zero(std::int32_t value) { add(Int32GetDatum(value), value == 0); }
    void int16(int value) { add(Int16GetDatum(static_cast<std::int16_t>(value)), false); }
    void real(double value) { add(Float8GetDatum(value), false); }
    void time(TimestampTz value) { add(TimestampTzGetDatum(value), value == 0); }
    // Microseconds; below zero: null.
    void interval(std::int64_t value)
    {
        if (value < 0)
            return add(Datum{0}, true);
        auto *span = static_cast<Interval *>(palloc0(sizeof(Interval)));
        span->time = value;
        add(IntervalPGetDatum(span), false);
    }

    void store(ReturnSetInfo *result) { tuplestore_putvalues(result->setResult, result->setDesc, values_, nulls_); }

  private:
    static constexpr int columns = 35;
    void add(Datum value, bool null)
    {
        values_[count_] = value;
        nulls_[count_++] = null;
    }
    Datum values_[columns];
    bool nulls_[columns];
    int count_ = 0;
};

void store_row(ReturnSetInfo *result, const LaneReport &lane, const std::string &last_error)
{
    const LaneStats &shown = lane.shown;
    RowBuilder out;
    out.text(lane.relay.c_str());
    out.int16(lane.lane);
    out.text(lane.state.c_str());
    out.time(lane.since);
    out.text(lane.detail.c_str());
    out.int32_unless_zero(shown.pid);
    out.text(shown.broker);
    for (const std::int64_t count : {shown.published, shown.confirmed, shown.returned, shown.refused, shown.republished,
                                     shown.filtered, lane.parked, lane.dead, shown.discarded + lane.discarded,
                                     shown.order_breaks, shown.bytes, shown.reconnects, shown.in_flight, shown.claimed})
        out.int64(count);
    out.time(shown.oldest_claim);
    out.int64(lane.backlog.events);
    out.time(lane.backlog.oldest);
    out.real(shown.delivered.a_second(std::chrono::steady_clock::now()));
    for (const Histogram *delays : {&shown.delays, &shown.commit_delays})
        for (const double percentile : {0.50, 0.95, 0.99})
            out.interval(delays->percentile(percentile));
    out.int64_unless_zero(shown.memory);
    out.text(last_error.c_str());
    out.time(shown.last_error_at);
    out.time(shown.counted_since);
    out.store(result);
}

// A lane that mostly fails has an outage for monitoring, and single successes do not end it.
void store_outcomes(ReturnSetInfo *result, const LaneStats &shown, FailurePolicy::Time mostly_since,
                    FailurePolicy::Time worked_at)
{
    using Time = FailurePolicy::Time;
    const auto or_earlier = [&](Time time) {
        return time == Time{} || (mostly_since != Time{} && mostly_since < time) ? mostly_since : time;
    };
    const FailurePolicy &policy = shown.routes[0].policy;
    RowBuilder out;
    for (const Time time :
         {or_earlier(policy.failing_since()),
          or_earlier(policy.has_new_failure() && worked_at <= policy.outage_since() ? policy.outage_since() : Time{}),
          policy.succeeded_at()})
        out.time(time == Time{} ? 0 : (time - server_epoch).count());
    out.time(shown.delivered_at);
    out.store(result);
}

constexpr const char *relays_query = "SELECT name, relay_id, lanes FROM outbox.relay ORDER BY relay_id";

// Every lane of a relay watches the same queues: the one that looked last knows best. Empty: none.
std::map<std::string, WatchedQueue> watched_queues(int relay_id, int lanes)
{
    std::map<std::string, WatchedQueue> newest;
    for (int lane = 0; lane < lanes; ++lane)
        for (const WatchedQueue &queue : shown_by(relay_id, lane).queues)
            if (queue.name[0] != '\0') {
                WatchedQueue &known = newest.try_emplace(queue.name, queue).first->second;
                if (queue.seen_at > known.seen_at)
                    known = queue;
            }
    return newest;
}

void store_queue(ReturnSetInfo *result, const char *relay, const WatchedQueue &queue)
{
    RowBuilder out;
    out.text(relay);
    out.text(queue.name);
    out.int64_unless(queue.messages, queue.seen_at == 0);
    out.time(queue.seen_at);
    out.store(result);
}

// A worker that is paused or disconnected cannot see that the queue was emptied, so an old count is dropped.
std::int64_t dead_letter_depth(int id, const std::string &queue)
{
    constexpr std::chrono::minutes lifetime{10};
    const std::size_t key = DeadLetterQueue::key_of(pg::utf8(queue));
    for (const DeadLetterQueue &known : shown_by(id, 0).dead_letter_queues)
        if (known.key == key && std::chrono::steady_clock::now() - known.seen_at < lifetime)
            return known.messages;
    return 0;
}

} // namespace

} // namespace outbox::stats

Datum outbox_stats(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    auto *result = reinterpret_cast<ReturnSetInfo *>(fcinfo->resultinfo);
    pg::compat::init_materialized_srf(fcinfo);
    pg::entry([&] {
        for (const stats::LaneReport &lane : stats::report_lanes()) {
            const std::string last_error = stats::visible_error(lane.shown.last_error);
            pg::call([&] { stats::store_row(result, lane, last_error); });
        }
    });
    return Datum{0};
}

Datum outbox_broker_risk(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    const stats::LaneStats shown = pg::entry([&] { return stats::shown_by(PG_GETARG_INT32(0), PG_GETARG_INT32(1)); });
    PG_RETURN_TEXT_P(cstring_to_text(shown.broker_risk));
}

Datum outbox_dead_letter_depth(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    PG_RETURN_INT64(
        pg::entry([&] { return stats::dead_letter_depth(PG_GETARG_INT32(0), pg::text_argument(fcinfo, 1)); }));
}

Datum outbox_lane_outcomes(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::compat::init_materialized_srf(fcinfo);
    const stats::LaneStats shown = stats::shown_by(PG_GETARG_INT32(0), PG_GETARG_INT32(1));
    stats::store_outcomes(reinterpret_cast<ReturnSetInfo *>(fcinfo->resultinfo), shown,
                          pg::entry([&] { return stats::mostly_failing_since(shown); }), stats::route_worked_at(shown));
    return Datum{0};
}

Datum outbox_queue_stats(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    auto *result = reinterpret_cast<ReturnSetInfo *>(fcinfo->resultinfo);
    pg::compat::init_materialized_srf(fcinfo);
    pg::entry([&] {
        for (const pg::Row &row : pg::query(stats::relays_query))
            for (const auto &[name, queue] : stats::watched_queues(std::stoi(*row[1]), std::stoi(*row[2])))
                pg::call([&] { stats::store_queue(result, row[0]->c_str(), queue); });
    });
    return Datum{0};
}
