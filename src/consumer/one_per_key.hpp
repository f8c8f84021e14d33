// Decides when a batch has only the first event of each key. No query can break the order of a key in such a batch,
// whatever it hides or reorders. C++ regime.
//
// That costs throughput on a busy key, and programs for release 1.4 expect whole batches. So it is done in two cases:
// - The query can hide or reorder events, and its client acknowledges with outbox.ack_events(). The session remembers
//   that, because the lanes forget it in a pause. The relay does too, for a client that connects for each batch.
// - A client of the lane has broken the order of a key, and none has acknowledged such a batch whole since. A rollback
//   does not undo this, so the client's next try succeeds.
#pragma once

#include "consumer/batch.hpp"
#include "consumer/statement.hpp"

namespace outbox::consumer {

// Whether the client has just called outbox.ack_events(), or an older function.
void note_form(const ConsumerRelay &relay, bool names_events);
void note_order_error(const Batch &batch);
void note_whole_acknowledgement(const Batch &batch);

// Under the registry's lock.
void limit_keys(Batch &batch, const PlanEffects &plan);

// Whether this session's commit counts as an empty outbox.ack_events(), if its query has hidden the whole batch. Other
// sessions hide events on purpose: an operator only looks, and the next ack() of an older program covers them.
bool ends_when_hidden(const Batch &batch);

} // namespace outbox::consumer
