// The tables of endpoints: configuration, state and recent attempts. C++ regime, inside a transaction.
//
// Users and the worker never write the same row, so a user's open transaction cannot stall delivery. Users announce
// their changes in outbox.webhook_change.
#pragma once

#include "pg/query.hpp"
#include "relay/webhook/router.hpp"

namespace outbox::webhook {

// Both throw OptionError.
Options options_of(const std::string &json);
Auth auth_of(const pg::Value &json);

void load_all_endpoints(Router &router);

bool endpoints_changed();
// Requires that the scheduler's changes are written.
void load_changed_endpoints(Router &router);

// Takes the scheduler's changes, and writes them to all tables.
void write_changes(Scheduler &scheduler);

} // namespace outbox::webhook
