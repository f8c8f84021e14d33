// The batches that the current transaction has received. They follow its savepoints, as the lanes' locks and the
// progress records do: rolling back a receive() forgets its batch, and rolling back an ack_events() opens its batch
// again. C++ regime.
#pragma once

#include "consumer/outcome.hpp"

namespace outbox::consumer {

// Throws pg::Error if the transaction has a batch of this relay that it has not ended. The client would get the same
// events again, and apply them twice.
void require_no_open_batch(const std::string &relay);

// The transaction must hold the lane's locks. It becomes the lane's client.
const Batch &add_receipt(Batch &&batch, const std::shared_ptr<const Statement> &statement);
// Takes back the last of those, whose events the client has not seen.
void withdraw_receipt();
// After a receive() without events, so that the usual ack_events() is no error.
void add_empty_receipt(const ConsumerRelay &relay);

// After the last batch that this transaction has ended in the lane with that slot.
std::optional<Failures> uncommitted_failures(int slot);

bool has_receipt(const std::string &relay);
// The relays with an open batch of which the client has seen nothing, because its query has hidden every event.
std::vector<std::string> relays_with_hidden_batch();

struct OpenBatch {
    const Batch &batch;
    const Statement &statement;
};
// Both throw pg::Error unless the transaction has a batch of this relay that it has not ended.
OpenBatch open_batch(const std::string &relay);
void end_receipt(const std::string &relay, const Outcome &outcome);

} // namespace outbox::consumer
