#include "consumer/settle.hpp"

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

relay::ParkedRow after_failure(const Delivery &delivery, Fate fate, const Batch &batch, FailurePolicy &policy,
                               relay::WallTime now)
{
    const ConsumerRelay &relay = batch.relay;
    const relay::ParkingRules rules = relay::parking_rules(*relay.options);
    relay::ParkedRow row = to_be_parked(delivery.row, relay, now);
    const FailurePolicy::Failure failure{.key = row.key.value_or(row.id.value),
                                         .first_failed_at = delivery.row.since,
                                         .is_own_fault = fate == Fate::hidden};
    Fault fault = policy.failed(failure, now);
    if (fault != Fault::destination && stats::other_lanes_fail(relay.relay_id, batch.lane, relay.lanes, policy, fault))
        fault = Fault::destination;
    const AttemptLimit::Verdict verdict =
        rules.attempt_limit().after_failure(row.attempts, fault, policy.grants_extra_try(failure, now));
    row.reason = relay::Reason::refused;
    row.attempts = verdict.attempts;
    row.dead = verdict.is_dead;
    row.next_attempt = row.dead ? std::nullopt : std::optional(now + verdict.delay);
    row.blocking = row.dead && rules.dead_blocks && row.key;
    if (row.dead)
        row.since = now;
    return row;
}

std::string omissions_error()
{
    return "its client left it out of outbox.ack_events() " + std::to_string(Omissions::times_to_fail) +
           " times in a row; a WHERE, or a join to a deleted row, may hide it";
}

void note_success(Failures &failures, const Delivery &delivery, relay::WallTime now)
{
    if (delivery.row.key)
        failures.hints.delivered(*delivery.row.key);
    if (delivery.row.attempts > 0)
        failures.policy.retry_succeeded(now);
    if (delivery.is_retry)
        failures.pace.succeeded();
    if (failures.tenants.has_failures())
        failures.tenants.succeeded(tenant_of(delivery));
}

void note_failure(Failures &failures, const Delivery &delivery, relay::WallTime began, relay::WallTime now)
{
    failures.order.failed(began, now);
    if (delivery.row.attempts == 0)
        failures.has_failed_in_log = !delivery.is_retry;
    if (!failures.policy.is_backing_off()) // an outage says nothing about a tenant
        failures.tenants.failed(tenant_of(delivery), now - began);
    if (delivery.is_retry)
        failures.pace.failed(now);
}

std::optional<int> draining_tenant(const Batch &batch)
{
    const auto is_like_first = [&](const Delivery &each) {
        return each.is_retry && each.event->workspace_id &&
               each.event->workspace_id == batch.deliveries.front().event->workspace_id;
    };
    return !batch.deliveries.empty() && std::ranges::all_of(batch.deliveries, is_like_first)
               ? std::optional(tenant_of(batch.deliveries.front()))
               : std::nullopt;
}

void settle_ahead(log::Progress &progress, log::EventId id)
{
    progress.position.ahead = id;
    progress.highest = std::max(progress.highest, id);
}

std::set<std::int64_t> changed_keys(const Batch &batch, const Outcome &outcome)
{
    std::set<std::int64_t> keys;
    const auto add = [&](const relay::ParkedRow &row) {
        if (row.key)
            keys.insert(static_cast<std::int64_t>(*row.key));
    };
    for (std::size_t place = 0; place < batch.deliveries.size(); ++place)
        if (batch.deliveries[place].is_retry && outcome.fates[place] != Fate::again)
            add(batch.deliveries[place].row);
    std::ranges::for_each(batch.waiting, add);
    return keys;
}

} // namespace

// An event counts in the tally when it is acknowledged from the log, or by the statement that removes its parked row.
std::vector<FailedDelivery> settle(const Batch &batch, Settlement &settlement)
{
    const Outcome &outcome = settlement.outcome;
    Failures &failures = settlement.failures;
    const relay::WallTime now = relay::wall_now();
    log::Progress progress = batch.progress;
    relay::Tally tally = batch.filtered;
    relay::ParkedChanges changes;
    std::vector<FailedDelivery> failed;
    const bool has_succeeded = outcome.count(Fate::acknowledged) > 0;
    if (has_succeeded) {
        failures.policy.succeeded(now);
        failures.parked_at_success = batch.stored + std::ssize(batch.waiting);
    }
    failures.tenants.draining = has_succeeded ? draining_tenant(batch) : std::nullopt;
    failures.omissions = outcome.omissions;
    settlement.parked = std::ssize(batch.waiting);
    for (std::size_t place = 0; place < batch.deliveries.size(); ++place) {
        const Delivery &delivery = batch.deliveries[place];
        const Fate fate = outcome.fates[place];
        if (fate == Fate::again || (delivery.is_ahead && fate != Fate::acknowledged)) {
            if (delivery.is_passed_in_log())
                progress.position.outstanding.insert(delivery.row.id);
            continue;
        }
        settlement.parked -= delivery.is_retry ? 1 : 0;
        if (fate == Fate::acknowledged) {
            note_success(failures, delivery, now);
            if (delivery.is_ahead)
                settle_ahead(progress, delivery.row.id);
            delivery.is_retry ? changes.remove(delivery.row.id)
                              : tally.add(delivery.row.id, delivery.event->event_type);
        } else {
            relay::ParkedRow row = after_failure(delivery, fate, batch, failures.policy, now);
            row.error = fate == Fate::failed ? outcome.error : omissions_error();
            note_failure(failures, delivery, batch.read_at, now);
            delivery.is_retry ? changes.change(row) : changes.add(row);
            settlement.parked += !row.dead || row.blocking ? 1 : 0;
            failed.push_back({&delivery, std::move(row)});
        }
        progress.settled += delivery.is_retry ? 0 : 1;
    }
    for (const relay::ParkedRow &row : batch.waiting)
        changes.add(to_be_parked(row, batch.relay, now));
    const auto deaths =
        std::ranges::count_if(failed, [](const auto &each) { return each.row.dead && !each.row.blocking; });
    failures.policy.count(batch.parked + settlement.parked,
                          static_cast<std::int64_t>(outcome.count(Fate::acknowledged)) - deaths, now);

    ++progress.seq;
    log::record_progress(batch.relay.relay_id, batch.lane, progress);
    relay::record_tally(batch.relay.relay_id, batch.lane, tally);
    relay::write_parked(batch.relay.relay_id, changes);
    const bool has_new_heads = schedule_heads(batch.relay.relay_id, changed_keys(batch, outcome));
    const bool has_died = std::ranges::any_of(failed, [](const FailedDelivery &each) { return each.row.dead; });
    if (has_died)
        forget_settled_failures(batch.relay, batch.lane, failures);
    if (has_new_heads || !batch.waiting.empty()) // the search for them passes over all due retries
        failures.order.expect_untried();
    return failed;
}

} // namespace outbox::consumer
