// outbox.webhook_delivery. Of the pending deliveries of a key, only the oldest has a next_attempt_at. C++ regime,
// inside a transaction.
#pragma once

#include "relay/webhook/router.hpp"

namespace outbox::webhook {

void write_deliveries(Changes &changes);

// Gives the next endpoint that needs a refill its due deliveries, except those of keys that it has in memory.
void load_deliveries(Router &router);

// There is none if it cannot be sent. The next checkpoint then deletes its row.
std::optional<Delivery> read_delivery(Router &router, const Config &config, std::int64_t id);

// Changes with the transform's name and definition. 0 if the webhook has no transform, or its function is missing.
std::int64_t transform_version(const Options &options);

// Makes the oldest pending delivery of each key due, unless it already has a next attempt.
void schedule_heads(WebhookId id, const std::vector<std::int64_t> &keys);

// outbox.resend() leaves its deliveries without a next attempt. This makes each the head of its key if it is the
// oldest.
void schedule_resent(WebhookId id);

// Ends the waits of the webhook and its keys. Their attempts keep counting.
void make_deliveries_due(WebhookId id);
// Makes the pending deliveries of the event dead, and returns their message IDs. schedule_resent() must follow.
// The webhook stops failing if no delivery that has failed is left.
std::vector<std::string> skip_deliveries(Router &router, const Config &config, const std::string &event_id,
                                         const std::string &reason);
// Like skip_deliveries(), but deletes all deliveries of a cancelled job.
std::vector<std::string> discard_job_deliveries(WebhookId id, std::int64_t job);
// The same for all that the webhook has up to this event, for max_retained. Also returns how many events that were.
std::pair<std::int64_t, std::vector<std::string>> drop_deliveries(WebhookId id, std::int64_t last_event);

// Makes every key of the webhook due now, with fresh attempts.
void retry_deliveries(WebhookId id);

// Whether a pending or dead delivery may belong to a tenant.
bool has_deliveries_of_tenants(WebhookId id);
// For a webhook that has got a tenant. Deletes the deliveries that do not belong to it, and skips those in doubt.
// Returns the message IDs of both.
std::vector<std::string> remove_deliveries_of_others(WebhookId id);

} // namespace outbox::webhook
