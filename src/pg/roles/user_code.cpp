#include "pg/roles/user_code.hpp"

#include "pg/nested_settings.hpp"
#include "pg/roles/own_rows.hpp"

extern "C" {
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "utils/rls.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"
}

namespace outbox::pg {

namespace {

constexpr int cancel_interval = 100; // milliseconds

// STATEMENT_TIMEOUT cannot repeat: rearming it clears the indicator that a worker's SIGINT handler checks.
TimeoutId cancel_timer()
{
    static const TimeoutId id = RegisterTimeout(USER_TIMEOUT, [] {
        InterruptPending = 1;
        QueryCancelPending = 1;
    });
    return id;
}

} // namespace

Caller enter_user_code(const UserCode &code)
{
    Caller caller{.nest_level = NewGUCNestLevel()};
    GetUserIdAndSecContext(&caller.user, &caller.security);
    if (code.apply_settings != nullptr)
        code.apply_settings(code.role);
    if (code.search_path != nullptr)
        set_nested({{"search_path", psprintf("%s, pg_temp", code.search_path)}});
    // pg_restore turns it off, which makes every policy an error.
    if (code.sees_own_rows && !row_security)
        set_nested({{"row_security", "on"}});
    SetUserIdAndSecContext(code.role, (caller.security | SECURITY_RESTRICTED_OPERATION) & ~SECURITY_NOFORCE_RLS);
    push_exempt_role(code.sees_own_rows ? code.role : InvalidOid);
    return caller;
}

void leave_user_code(const Caller &caller)
{
    pop_exempt_role();
    SetUserIdAndSecContext(caller.user, caller.security);
    AtEOXact_GUC(false, caller.nest_level);
}

void cancel_user_code_after(int milliseconds)
{
    enable_timeout_every(cancel_timer(), TimestampTzPlusMilliseconds(GetCurrentTimestamp(), milliseconds),
                         cancel_interval);
}

void end_user_code_timeout()
{
    disable_timeout(cancel_timer(), false);
    QueryCancelPending = 0;
}

// After an error, the backend's main loop stops the timer.
bool resume_statement_timeout()
{
    if (StatementTimeout == 0 || MyBackendType != B_BACKEND || ActivePortal != nullptr ||
        get_timeout_active(STATEMENT_TIMEOUT))
        return false;
    enable_timeout_after(STATEMENT_TIMEOUT, StatementTimeout);
    return true;
}

void suspend_statement_timeout()
{
    disable_timeout(STATEMENT_TIMEOUT, true);
    CHECK_FOR_INTERRUPTS(); // or a late cancellation would hit the next statement
}

} // namespace outbox::pg
