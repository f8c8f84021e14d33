// Compares this server with a subscription's source, through the subscription's own connection string. Only the source
// knows that the slot is lost, that a table has left the publication, or which type a missing column has. C++ regime,
// inside a transaction.
#pragma once

#include "replica/apply_status.hpp"

namespace outbox::replica {

// Waits for a few seconds at most. What it cannot find out in that time stays as it is, and the result is then false.
// Throws pg::Error.
bool renew_report(Oid subscription, SourceReport *report);

} // namespace outbox::replica
