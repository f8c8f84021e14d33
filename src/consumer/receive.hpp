// outbox.receive(): takes a free lane that has events, or waits for one. C++ regime.
//
// A call first looks at every free lane, beginning with the one whose last batch is oldest. It then sleeps without a
// lock, and looks only at a lane for which a commit has come, a retry or probe is due, or it has to poll. A commit
// wakes one client per lane, so the cost of waiting hardly depends on their number.
#pragma once

#include "consumer/batch.hpp"
#include "consumer/statement.hpp"

namespace outbox::consumer {

// Returns the batch, which belongs to the transaction (receipts.hpp). Null: there were no events. Throws pg::Error.
const Batch *receive(const std::string &relay, std::size_t max_events, Clock::duration wait,
                     std::shared_ptr<const Statement> statement);

} // namespace outbox::consumer
