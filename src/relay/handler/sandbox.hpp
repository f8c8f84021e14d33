// Runs user code in a worker as an ordinary role. Server regime. After an error, the transaction's abort restores the
// worker's identity and settings.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::relay {

struct Sandbox {
    Oid user;
    int security;
    int nest_level;
};

// Takes on the role's identity and settings, in a security-restricted operation. That forbids SET ROLE, and anything
// that would outlast the sandbox: temporary objects, prepared statements, held cursors and deferred triggers.
Sandbox enter_sandbox(Oid role);
// Also runs the user code that would otherwise wait for COMMIT.
void leave_sandbox(const Sandbox &sandbox);

// Calls a function(jsonb) with JSON text in UTF-8. The settings that it changes are reverted.
void call_with_json(FmgrInfo *function, std::string_view json);

} // namespace outbox::relay
