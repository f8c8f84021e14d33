// Finds an event among the pending and dead webhook deliveries, for outbox.trace(). C++ regime, inside a transaction.
#pragma once

#include "pg/query.hpp"

namespace outbox::webhook {

// The values are those of outbox.trace().
struct PendingDelivery {
    std::string relay;
    std::string state;
    std::string since;
    std::string detail;
    int attempts;
    pg::Value next_attempt_at;
    pg::Value last_error;
};

// Of the event's deliveries, a dead one, or else the one with the most attempts, or else a deferred one. `id` is the
// event's, or a lower one.
std::optional<PendingDelivery> pending_delivery(const std::string &event_id, std::int64_t id);

// A warning if the relay sends webhooks, and one of the event's tenant has dropped events since the event was written,
// or has a transform.
pg::Value possible_drop(int relay_id, std::int64_t id);

} // namespace outbox::webhook
