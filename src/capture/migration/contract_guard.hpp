// Finds the contracts (schema/contract.hpp) that a DDL command can affect, and checks them. Server regime.
#pragma once

#include "capture/catalog/stored_rule.hpp"

namespace outbox::capture {

// In sql_drop, or else in ddl_command_end.
void guard_contracts(bool drops);

// The same for one rule.
void guard_contract(const StoredRule &stored);

} // namespace outbox::capture
