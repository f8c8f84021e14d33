#include "consumer/one_per_key.hpp"

#include <set>
#include <unordered_set>

namespace outbox::consumer {

namespace {

std::set<int> acknowledged_relays; // by this session

} // namespace

void note_acknowledgement(const ConsumerRelay &relay)
{
    acknowledged_relays.insert(relay.relay_id);
}

void note_order_error(const Batch &batch)
{
    const relay::RegistryLock lock;
    shared_lane(batch.relay, batch.lane).state.has_order_error = true;
}

void note_whole_acknowledgement(const Batch &batch)
{
    if (!batch.has_one_per_key)
        return;
    const relay::RegistryLock lock;
    shared_lane(batch.relay, batch.lane).state.has_order_error = false;
}

void limit_keys(Batch &batch, const PlanEffects &plan)
{
    batch.has_one_per_key = shared_lane(batch.relay, batch.lane).state.has_order_error || !plan.keeps_sequence();
    std::unordered_set<relay::OrderingKey> keys;
    if (batch.has_one_per_key)
        keep_if(batch, [&](const Delivery &each) { return !each.row.key || keys.insert(each.row.key).second; });
}

bool ends_when_hidden(const Batch &batch)
{
    return batch.has_one_per_key && acknowledged_relays.contains(batch.relay.relay_id);
}

} // namespace outbox::consumer
