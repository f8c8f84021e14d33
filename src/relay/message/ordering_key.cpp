#include "relay/message/ordering_key.hpp"

#include "base/key_hash.hpp"

namespace outbox::relay {

OrderingKey ordering_key_of(const log::EventView &event)
{
    const auto &key = event.ordering_key ? event.ordering_key : event.entity_id;
    if (!key)
        return std::nullopt;
    return key_hash(event.entity_type.value_or(""), *key);
}

int lane_of(const OrderingKey &key, log::EventId id, int lanes)
{
    return lane_of_key(key.value_or(static_cast<std::uint64_t>(id.value)), lanes);
}

} // namespace outbox::relay
