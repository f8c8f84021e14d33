// The rules of a webhook with the option "mirror". C++ regime, inside a transaction.
//
//   - A row's newest event, its successor, replaces all earlier ones if one of them has failed or is dead. A replayed
//     event may be older than the live ones, so it replaces only those of its own replay.
//   - A truncation replaces the stored events of its entity type, and waits for those in memory. Later ones wait
//     for it.
//
// Both are applied when deliveries are loaded, before the newer event is sent. So a dead letter is never older than
// what the receiver has, and no row is removed whose delivery is in memory. The scheduler sends a mirror's new events
// through the table whenever a rule could apply. An event replaces nothing until its transform has given a result.
#pragma once

#include "relay/webhook/router.hpp"

namespace outbox::webhook {

// Applies the rules to the due deliveries of a load, and leaves those that may enter memory. They ascend within a key.
void screen_for_mirror(Router &router, const Endpoint &endpoint, std::vector<Delivery> &deliveries);

// After the changes are written, makes the keys due that have got a successor, or whose truncation has ended.
void schedule_for_mirrors(const Changes &changes);

} // namespace outbox::webhook
