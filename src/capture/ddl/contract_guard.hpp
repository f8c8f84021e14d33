// Finds the contracts (schema/contract.hpp) that a DDL command can affect, and checks them. Server regime.
#pragma once

namespace outbox::capture {

// In sql_drop, or else in ddl_command_end.
void guard_contracts(bool drops);

} // namespace outbox::capture
