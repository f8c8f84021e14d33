// outbox.webhook_delivery. Of the pending deliveries of a key, only the oldest has a next_attempt_at. C++ regime,
// inside a transaction.
#pragma once

#include "relay/webhook/scheduler.hpp"

namespace outbox::webhook {

void write_deliveries(Changes &changes);

// Gives the next endpoint that needs a refill its due deliveries, except those of keys that it has in memory.
void load_deliveries(Scheduler &scheduler);

// outbox.resend() leaves its deliveries without a next attempt. This makes each the head of its key if it is the
// oldest.
void schedule_resent(WebhookId id);

// Makes every key of the webhook due now, with fresh attempts.
void retry_deliveries(WebhookId id);

} // namespace outbox::webhook
