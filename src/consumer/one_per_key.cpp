#include "consumer/one_per_key.hpp"

#include <set>
#include <unordered_set>

namespace outbox::consumer {

namespace {

std::set<int> relays_with_named_events; // of this session

} // namespace

void note_form(const ConsumerRelay &relay, bool names_events)
{
    if (names_events)
        relays_with_named_events.insert(relay.relay_id);
    else
        relays_with_named_events.erase(relay.relay_id);
    const relay::RegistryLock lock;
    if (const std::optional<SharedLane> first = find_shared_lane(relay, 0))
        first->state.order_risk.names_events = names_events;
}

void note_order_error(const Batch &batch)
{
    const relay::RegistryLock lock;
    shared_lane(batch.relay, batch.lane).state.order_risk.has_error = true;
}

void note_whole_acknowledgement(const Batch &batch)
{
    if (!batch.has_one_per_key)
        return;
    const relay::RegistryLock lock;
    shared_lane(batch.relay, batch.lane).state.order_risk.has_error = false;
}

void limit_keys(Batch &batch, const PlanEffects &plan)
{
    const bool names_events = relays_with_named_events.contains(batch.relay.relay_id) ||
                              shared_lane(batch.relay, 0).state.order_risk.names_events;
    batch.has_one_per_key =
        shared_lane(batch.relay, batch.lane).state.order_risk.has_error || (names_events && !plan.keeps_sequence());
    std::unordered_set<relay::OrderingKey> keys;
    if (batch.has_one_per_key)
        keep_if(batch, [&](const relay::ParkedRow &row) { return !row.key || keys.insert(row.key).second; });
}

bool ends_when_hidden(const Batch &batch)
{
    return batch.has_one_per_key && relays_with_named_events.contains(batch.relay.relay_id);
}

} // namespace outbox::consumer
