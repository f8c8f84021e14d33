#include "consumer/batch.hpp"

#include "consumer/parked_queries.hpp"
#include "base/failure_policy.hpp"
#include "relay/lane/lane_config.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/tally_table.hpp"

namespace outbox::consumer {

namespace {

relay::ParkedRow to_be_parked(relay::ParkedRow row, const ConsumerRelay &relay, relay::WallTime now)
{
    row.routing_key = relay.options->consumer;
    if (row.since == relay::WallTime{})
        row.since = now;
    return row;
}

relay::ParkedRow after_failure(const Delivery &delivery, const ConsumerRelay &relay, relay::WallTime now)
{
    const relay::ParkingRules rules = relay::parking_rules(*relay.options);
    relay::ParkedRow row = to_be_parked(delivery.row, relay, now);
    row.reason = relay::Reason::refused;
    row.dead = ++row.attempts >= rules.max_attempts;
    row.blocking = row.dead && rules.dead_blocks && row.key;
    if (row.dead)
        row.since = now;
    else
        row.next_attempt = now + retry_delay(row.attempts);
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
std::optional<relay::ParkedRow> settle(const Batch &batch, std::size_t acknowledged, const std::string &error)
{
    const relay::WallTime now = relay::wall_now();
    log::Progress progress = batch.progress;
    relay::Tally tally = batch.filtered;
    relay::ParkedChanges changes;
    std::optional<relay::ParkedRow> failed;
    for (std::size_t place = 0; place < batch.deliveries.size(); ++place) {
        const Delivery &delivery = batch.deliveries[place];
        if (place < acknowledged) {
            delivery.is_retry ? changes.remove(delivery.row.id)
                              : tally.add(delivery.row.id, delivery.event->event_type);
        } else if (place == acknowledged && !error.empty()) {
            failed = after_failure(delivery, batch.relay, now);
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
    return failed;
}

} // namespace outbox::consumer
