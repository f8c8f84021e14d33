// An apply worker's error does not say whether the slot is lost, nor which type a missing column has. Only the source
// knows, so this asks it through the subscription's own connection string. C++ regime, inside a transaction.
#pragma once

#include "replica/apply_errors.hpp"

namespace outbox::replica {

// Asks the source if that can explain the error and the last answer is outdated. It waits for a few seconds at most,
// and leaves the diagnosis as it is if the source does not answer. Throws pg::Error.
void refresh_diagnosis(ApplyError &error);

} // namespace outbox::replica
