// The one way into and out of code that users wrote: rule SQL, casts, domain checks, backfill filters, the triggers of
// an adopted table, and handlers. docs/internals/architecture.md has the role and settings of each.
//
// Server regime. After an error, the abort of the (sub)transaction restores the caller's identity and settings.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::pg {

struct UserCode {
    Oid role;
    void (*apply_settings)(Oid role); // null: the session's settings stay
    const char *search_path;          // null: the settings decide. Temporary objects come last.
    bool sees_own_rows;               // FORCE ROW LEVEL SECURITY does not hide the role's own tables (own_rows.hpp)
    int timeout;                      // milliseconds, as of cancel_user_code_after(); 0: the caller's timeout applies
};

struct Caller {
    Oid user;
    int security;
    int nest_level;
    bool had_snapshot;
};

// Establishes the three things that such code needs: its role, a snapshot, and a timeout. Planning counts as running
// it, because the planner calls functions. So does reading its results, which may be stored out of line.
//
// It begins a security-restricted operation. That forbids SET ROLE, and anything that would run later with the caller's
// rights: temporary objects, prepared statements, held cursors and deferred triggers.
Caller enter_user_code(const UserCode &code);
// Also reverts the settings that the code has changed.
void leave_user_code(const Caller &caller);

// For a worker, once it is connected and exit_on_error is off. A function or its role can set two settings that end
// the process. No failure would be recorded, so the next worker would begin with the same event. After this call,
// exit_on_error has no effect, and transaction_timeout cancels the code as its other timeout does.
void disarm_fatal_settings();

// For a worker, which has no statement_timeout. The cancellation repeats, because a function can catch it.
void cancel_user_code_after(int milliseconds);
// Also withdraws a cancellation that is pending.
void end_user_code_timeout();
// Whether the last timeout has fired. An operator, a foreign server or the code itself can raise the same error.
bool has_user_code_timed_out();
// Whether that timeout was the setting transaction_timeout.
bool has_transaction_timed_out();

} // namespace outbox::pg
