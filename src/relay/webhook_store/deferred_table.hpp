// outbox.webhook_deferred, which has the IDs of the events that wait in the log, in pages and in the order in which the
// lane has read them. C++ regime, inside a transaction.
//
// IDs leave their page in the checkpoint that stores their pending deliveries, so a crash can only repeat requests.
#pragma once

#include "relay/webhook/router.hpp"

namespace outbox::webhook {

void write_deferred(const Changes &changes);

// Adds deferred events of the next endpoint that has room for them. Requires that its changes are written.
void load_deferred(Router &router, WallTime now);

// Counts the deferred events that are older than the log as dropped, in outbox.webhook_state and in `state`. Returns
// their number.
std::int64_t expire_deferred(WebhookId id, State &state);

// The number of a page after all that the webhook has.
std::int64_t unused_page(WebhookId id);

} // namespace outbox::webhook
