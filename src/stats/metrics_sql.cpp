// outbox.metrics(): what outbox.stats(), capture_stats() and problems() say, in the text format of OpenMetrics. The
// metrics of a lane are named after the columns of outbox.stats(); times are ages.
#include "pg/extension.hpp"
#include "pg/query.hpp"
#include "stats/lane_report.hpp"
#include "stats/openmetrics.hpp"

#include <span>

extern "C" {
#include "commands/dbcommands.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_metrics)

namespace outbox::stats {

namespace {

using Type = OpenMetrics::Type;
using Labels = OpenMetrics::Labels;

double age(TimestampTz since)
{
    return since == 0 ? 0 : static_cast<double>(GetCurrentTimestamp() - since) / USECS_PER_SEC;
}

struct LaneMetric {
    const char *name;
    Type type;
    const char *unit;
    const char *help;
    double (*value)(const LaneReport &);
};

#define COUNT(name, help)                                                                                              \
    {                                                                                                                  \
        "outbox_lane_" #name, Type::counter, "", help,                                                                 \
            [](const LaneReport &lane) { return static_cast<double>(lane.shown.name); }                                \
    }

constexpr LaneMetric lane_metrics[] = {
    COUNT(published, "Messages handed to the broker, repeats included."),
    COUNT(confirmed, "Messages that the broker confirmed and at least one queue took."),
    COUNT(returned, "Messages that came back because no queue takes them."),
    COUNT(refused, "Messages that the broker refused."),
    COUNT(republished, "Messages published again whose first publication may have been delivered."),
    COUNT(filtered, "Events that the relay's filter left out."),
    {"outbox_lane_discarded", Type::counter, "",
     "Events given up: by hand, as no queue took them, or above max_retained.",
     [](const LaneReport &lane) { return static_cast<double>(lane.shown.discarded + lane.discarded); }},
    COUNT(order_breaks, "Events confirmed after a later one of their key."),
    COUNT(reconnects, "Connections after the first."),
    {"outbox_lane_sender_failures", Type::counter, "", "Sender processes that crashed, hung or could not be started.",
     [](const LaneReport &lane) { return static_cast<double>(lane.shown.sender_failures.count); }},
    {"outbox_lane_bytes", Type::counter, "bytes", "Bodies published.",
     [](const LaneReport &lane) { return static_cast<double>(lane.shown.bytes); }},
    {"outbox_lane_in_flight", Type::gauge, "", "Messages published and not yet confirmed.",
     [](const LaneReport &lane) { return static_cast<double>(lane.shown.in_flight); }},
    {"outbox_lane_claimed", Type::gauge, "", "Events read and not yet settled.",
     [](const LaneReport &lane) { return static_cast<double>(lane.shown.claimed); }},
    {"outbox_lane_oldest_claim_seconds", Type::gauge, "seconds", "Since the oldest of them was read; 0: there is none.",
     [](const LaneReport &lane) { return age(lane.shown.oldest_claim); }},
    {"outbox_lane_backlog", Type::gauge, "", "Events not yet settled, estimated beyond 100,000.",
     [](const LaneReport &lane) { return static_cast<double>(lane.backlog.events); }},
    {"outbox_lane_oldest_pending_seconds", Type::gauge, "seconds",
     "Since the oldest of them was committed; 0: there is none.",
     [](const LaneReport &lane) { return age(lane.backlog.oldest); }},
    {"outbox_lane_memory_bytes", Type::gauge, "bytes", "The worker's own memory.",
     [](const LaneReport &lane) { return static_cast<double>(lane.shown.memory); }},
};

constexpr LaneMetric relay_metrics[] = {
    {"outbox_relay_parked", Type::gauge, "", "Events set aside, which will be sent.",
     [](const LaneReport &lane) { return static_cast<double>(lane.parked); }},
    {"outbox_relay_dead", Type::gauge, "", "Events given up, which somebody has to decide about.",
     [](const LaneReport &lane) { return static_cast<double>(lane.dead); }},
};

// A column of a query, as a metric.
struct ColumnMetric {
    const char *column;
    Type type;
    const char *help;
};

constexpr ColumnMetric capture_metrics[] = {
    {"events", Type::counter, "Events written."},
    {"failures", Type::counter, "Changes that went on without their events."},
    {"suppressed", Type::counter, "Changes that outbox.capture_off() let go by."},
    {"oversized", Type::counter, "Events whose payload was left out for its size."},
};

constexpr ColumnMetric inbox_metrics[] = {
    {"received", Type::counter, "Messages taken from the queue."},
    {"handled", Type::counter, "Events whose handler committed."},
    {"duplicates", Type::counter, "Events skipped because their ID was known."},
    {"filtered", Type::counter, "Events excluded by the filter."},
    {"failed", Type::counter, "Failed handler calls and undecodable messages."},
    {"parked", Type::gauge, "Events that wait for a retry."},
    {"dead", Type::gauge, "Dead letters."},
};

constexpr ColumnMetric pull_metrics[] = {
    {"pulled", Type::counter, "Rows that became events."},
    {"duplicates", Type::counter, "Rows that were read again."},
    {"errors", Type::counter, "Failures to reach, read or change the source."},
    {"dead", Type::gauge, "Invalid rows."},
    {"lag_seconds", Type::gauge, "Since the source last had no backlog."},
};

constexpr ColumnMetric webhook_metrics[] = {
    {"endpoints", Type::gauge, "Webhooks in this state."},
    {"backlog", Type::gauge, "Their pending deliveries."},
    {"dead", Type::gauge, "Their dead deliveries."},
};

class Metrics {
  public:
    std::string write();

  private:
    Labels labels(Labels more) const
    {
        more.insert(more.begin(), {"database", database_});
        return more;
    }
    Labels labels(const LaneReport &lane) const
    {
        return labels({{"relay", lane.relay}, {"lane", std::to_string(lane.lane)}});
    }

    void add_lanes();
    void add_queues();
    void add_columns(const std::string &prefix, std::span<const ColumnMetric> metrics, const std::string &label,
                     const std::string &source);
    void add_scheduled();
    void add_problems();

    std::string database_ = pg::call([] { return get_database_name(MyDatabaseId); });
    OpenMetrics out_;
};

void Metrics::add_lanes()
{
    const std::vector<LaneReport> lanes = report_lanes();
    for (const LaneMetric &metric : lane_metrics) {
        out_.begin(metric.name, metric.type, metric.unit, metric.help);
        for (const LaneReport &lane : lanes)
            out_.add(labels(lane), metric.value(lane));
    }
    for (const LaneMetric &metric : relay_metrics) {
        out_.begin(metric.name, metric.type, metric.unit, metric.help);
        for (const LaneReport &lane : lanes)
            if (lane.lane == 0)
                out_.add(labels({{"relay", lane.relay}}), metric.value(lane));
    }
    out_.begin("outbox_lane_state", Type::info, "", "The state that the lane is in.");
    for (const LaneReport &lane : lanes) {
        Labels state = labels(lane);
        state.emplace_back("state", lane.state);
        out_.add(state, 1);
    }
    out_.begin("outbox_lane_delay_seconds", Type::histogram, "seconds", "From capture to confirm, of each event.");
    for (const LaneReport &lane : lanes)
        out_.add(labels(lane), lane.shown.delays);
    out_.begin("outbox_lane_commit_delay_seconds", Type::histogram, "seconds",
               "From commit to confirm, of each event.");
    for (const LaneReport &lane : lanes)
        out_.add(labels(lane), lane.shown.commit_delays);
}

void Metrics::add_queues()
{
    out_.begin("outbox_queue_messages", Type::gauge, "", "Messages ready in a queue that the relay watches.");
    for (const pg::Row &row :
         pg::query("SELECT relay, queue, messages FROM outbox.queue_stats()"
                   " WHERE messages IS NOT NULL AND seen_at > clock_timestamp() - interval '1 minute'"))
        out_.add(labels({{"relay", *row[0]}, {"queue", *row[1]}}), std::stod(*row[2]));
}

void Metrics::add_columns(const std::string &prefix, std::span<const ColumnMetric> metrics, const std::string &label,
                          const std::string &source)
{
    std::string select = "SELECT \"" + label + "\"";
    for (const ColumnMetric &metric : metrics)
        select.append(", ").append(metric.column);
    const std::vector<pg::Row> rows = pg::query(select + " FROM " + source);
    for (std::size_t i = 0; i < metrics.size(); ++i) {
        out_.begin(prefix + metrics[i].column, metrics[i].type, "", metrics[i].help);
        for (const pg::Row &row : rows)
            out_.add(labels({{label, row[0].value_or("")}}), std::stod(*row[i + 1]));
    }
}

void Metrics::add_scheduled()
{
    const pg::Row row =
        pg::query("SELECT count(*), extract(epoch FROM clock_timestamp() - least(min(deliver_at), clock_timestamp()))"
                  "  FROM outbox.scheduled_event")
            .front();
    out_.begin("outbox_scheduled_events", Type::gauge, "", "Events that wait for their time.");
    out_.add(labels(Labels{}), std::stod(*row[0]));
    out_.begin("outbox_scheduled_overdue_seconds", Type::gauge, "seconds",
               "Since the oldest of them was due; 0: none is.");
    out_.add(labels(Labels{}), std::max(std::stod(*row[1]), 0.0));
}

void Metrics::add_problems()
{
    double worst = 0;
    out_.begin("outbox_health_problem", Type::gauge, "", "1 for everything that is wrong now (outbox.problems()).");
    for (const pg::Row &row : pg::query("SELECT DISTINCT severity, problem, relay, lane FROM outbox.problems()")) {
        out_.add(labels({{"severity", *row[0]},
                         {"kind", *row[1]},
                         {"relay", row[2].value_or("")},
                         {"lane", row[3].value_or("")}}),
                 1);
        worst = std::max(worst, *row[0] == "failing" ? 2.0 : 1.0);
    }
    out_.begin("outbox_health", Type::gauge, "", "0: ok, 1: degraded, 2: failing (outbox.health()).");
    out_.add(labels(Labels{}), worst);
}

std::string Metrics::write()
{
    add_lanes();
    add_queues();
    out_.begin("outbox_log_bytes", Type::gauge, "bytes", "The log on disk, with indexes.");
    out_.add(labels(Labels{}), std::stod(*pg::query("SELECT outbox.log_size()").front().front()));
    add_columns("outbox_capture_", capture_metrics, "table", "outbox.capture_stats() AS s (\"table\")");
    add_columns("outbox_inbox_", inbox_metrics, "inbox", "outbox.inbox_stats()");
    add_columns("outbox_webhook_", webhook_metrics, "state",
                "(SELECT state, count(*) AS endpoints, sum(backlog) AS backlog, sum(dead) AS dead"
                " FROM outbox.webhooks GROUP BY state) AS s");
    add_columns(
        "outbox_pull_", pull_metrics, "table",
        "(SELECT source AS \"table\", extract(epoch FROM lag) AS lag_seconds, * FROM outbox.pull_stats()) AS s");
    add_scheduled();
    add_problems();
    return out_.finish();
}

} // namespace

} // namespace outbox::stats

Datum outbox_metrics(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    return pg::entry([] {
        const std::string text = stats::Metrics().write();
        return pg::call([&] { return CStringGetTextDatum(text.c_str()); });
    });
}
