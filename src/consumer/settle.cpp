#include "consumer/batch.hpp"

#include "consumer/parked_queries.hpp"
#include "relay/lane/lane_config.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/tally_table.hpp"
#include "stats/lane_stats.hpp"

namespace outbox::consumer {

namespace {

relay::ParkedRow to_be_parked(relay::ParkedRow row, const ConsumerRelay &relay, relay::WallTime now)
{
    row.routing_key = relay.options->consumer;
    if (row.since == relay::WallTime{})
        row.since = now;
    return row;
}

relay::ParkedRow after_failure(const Delivery &delivery, const Batch &batch, FailurePolicy &policy, relay::WallTime now)
{
    const ConsumerRelay &relay = batch.relay;
    const relay::ParkingRules rules = relay::parking_rules(*relay.options);
    relay::ParkedRow row = to_be_parked(delivery.row, relay, now);
    Fault fault = policy.failed({row.key.value_or(row.id.value), delivery.row.since, batch.is_held}, now);
    if (fault == Fault::unknown &&
        stats::other_lanes_fail(relay.relay_id, batch.lane, relay.lanes, policy.failing_since()))
        fault = Fault::destination;
    const AttemptLimit::Verdict verdict = rules.attempt_limit().after_failure(row.attempts, fault);
    row.reason = relay::Reason::refused;
    row.attempts = verdict.attempts;
    row.dead = verdict.is_dead;
    row.next_attempt = row.dead ? std::nullopt : std::optional(now + verdict.delay);
    row.blocking = row.dead && rules.dead_blocks && row.key;
    if (row.dead)
        row.since = now;
    return row;
}

std::set<std::int64_t> changed_keys(const Batch &batch, std::size_t acknowledged, bool has_failure)
{
    std::set<std::int64_t> keys;
    const auto add = [&](const relay::ParkedRow &row) {
        if (row.key)
            keys.insert(static_cast<std::int64_t>(*row.key));
    };
    for (const Delivery &delivery : std::span(batch.deliveries).first(acknowledged + (has_failure ? 1 : 0)))
        if (delivery.is_retry)
            add(delivery.row);
    std::ranges::for_each(batch.waiting, add);
    return keys;
}

} // namespace

// An event counts in the tally when it is acknowledged from the log, or by the statement that removes its parked row.
std::optional<relay::ParkedRow> settle(const Batch &batch, std::size_t acknowledged, const std::string &error,
                                       Failures &failures)
{
    const relay::WallTime now = relay::wall_now();
    log::Progress progress = batch.progress;
    relay::Tally tally = batch.filtered;
    relay::ParkedChanges changes;
    std::optional<relay::ParkedRow> failed;
    if (acknowledged > 0)
        failures.policy.succeeded(now);
    for (std::size_t place = 0; place < batch.deliveries.size(); ++place) {
        const Delivery &delivery = batch.deliveries[place];
        if (place < acknowledged) {
            delivery.is_retry ? changes.remove(delivery.row.id)
                              : tally.add(delivery.row.id, delivery.event->event_type);
        } else if (place == acknowledged && !error.empty()) {
            failed = after_failure(delivery, batch, failures.policy, now);
            failures.order.failed(batch.read_at, now);
            failed->error = error;
            delivery.is_retry ? changes.change(*failed) : changes.add(*failed);
        } else {
            if (!delivery.is_retry)
                progress.position.outstanding.insert(delivery.row.id);
            continue;
        }
        progress.settled += delivery.is_retry ? 0 : 1;
    }
    for (const relay::ParkedRow &row : batch.waiting)
        changes.add(to_be_parked(row, batch.relay, now));

    ++progress.seq;
    log::record_progress(batch.relay.relay_id, batch.lane, progress);
    relay::record_tally(batch.relay.relay_id, batch.lane, tally);
    relay::write_parked(batch.relay.relay_id, changes);
    schedule_heads(batch.relay.relay_id, changed_keys(batch, acknowledged, failed.has_value()));
    const bool has_died = failed && failed->dead;
    if (has_died)
        forget_settled_failures(batch.relay, batch.lane, failures);
    if (has_died || acknowledged > 0 || !batch.waiting.empty())
        failures.order.expect_untried();
    return failed;
}

} // namespace outbox::consumer
