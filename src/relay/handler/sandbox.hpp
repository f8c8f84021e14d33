// Runs user code in a worker as if its role had logged in. Server regime. After an error, the transaction's abort
// restores the worker's identity and settings.
#pragma once

#include "pg/roles/user_code.hpp"

namespace outbox::relay {

// While it lives, a stop request cancels user code. No cancellation outlives it. C++ regime.
struct Cancellable {
    Cancellable();
    ~Cancellable();
    Cancellable(const Cancellable &) = delete;
    Cancellable &operator=(const Cancellable &) = delete;
};

// Takes on the role's identity and settings, and starts the timeout (pg/roles/user_code.hpp). That may be 0 only under
// a StatementLimit.
pg::Caller enter_sandbox(Oid role, int timeout);
// Between two calls: ends capture_off(), cursors, advisory locks, currval() and SET CONSTRAINTS.
void reset_session();
// Also runs the user code that would otherwise wait for COMMIT.
void leave_sandbox(const pg::Caller &worker);

// `json` is in UTF-8.
Datum jsonb_datum(std::string_view json);

// Calls a function(jsonb) with JSON text in UTF-8. The settings that it changes are reverted.
void call_with_json(FmgrInfo *function, std::string_view json);

} // namespace outbox::relay
