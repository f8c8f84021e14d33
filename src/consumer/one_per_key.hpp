// Decides when a batch has only the first event of each key. No query can break the order of a key in such a batch,
// whatever it hides or reorders. C++ regime.
//
// That costs throughput on a busy key, so it is done only in two cases:
// - The query can hide or reorder events.
// - A client of the lane has broken the order of a key, and none has acknowledged such a batch whole since. A rollback
//   does not undo this, so the client's next try succeeds.
#pragma once

#include "consumer/batch.hpp"
#include "consumer/statement.hpp"

namespace outbox::consumer {

// This session has called outbox.ack_events() for the relay.
void note_acknowledgement(const ConsumerRelay &relay);
void note_order_error(const Batch &batch);
void note_whole_acknowledgement(const Batch &batch);

// Under the registry's lock.
void limit_keys(Batch &batch, const PlanEffects &plan);

// Whether this session's commit counts as an empty outbox.ack_events(), if its query has hidden the whole batch. It
// does not in a session that has never acknowledged anything, because an operator who only looks hides events on
// purpose.
bool ends_when_hidden(const Batch &batch);

} // namespace outbox::consumer
