// outbox.webhook_deferred, which has each webhook's list of event IDs, in pages and in the order in which the lane has
// read them. C++ regime, inside a transaction.
//
// An ID leaves its page in the checkpoint that records the delivery's end or its row, so a crash can only repeat
// requests.
#pragma once

#include "relay/webhook/router.hpp"

namespace outbox::webhook {

void write_deferred(const Changes &changes);

// Adds up to so many deferred events of the endpoint. Returns false if it has found none. Requires that the changes are
// written.
bool load_deferred(Router &router, const Endpoint &endpoint, int room, WallTime now);
// The same for an endpoint at its limit of rows, which takes only a few of the events as probes.
void scan_deferred(Router &router, const Endpoint &endpoint, int room, WallTime now);

bool is_in_list(WebhookId id, std::int64_t event);

// The number of a page after all that the webhook has.
std::int64_t unused_page(WebhookId id);

} // namespace outbox::webhook
