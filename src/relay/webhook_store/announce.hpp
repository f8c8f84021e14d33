// How the webhook worker reports on endpoints: with events of its own, and in the server log. C++ regime, inside a
// transaction.
#pragma once

#include "pg/postgres.hpp"
#include "relay/webhook/scheduler.hpp"

extern "C" {
#include "utils/uuid.h"
}

namespace outbox::webhook {

// Writes an event that only this webhook receives.
pg_uuid_t ping(const std::string &name);

// Reports what has happened since the last checkpoint. An event that cannot be written does not fail the transaction,
// because that would undo the progress of all endpoints.
void announce(const Changes &changes);

} // namespace outbox::webhook
