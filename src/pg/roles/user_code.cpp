#include "pg/roles/user_code.hpp"

#include "pg/nested_settings.hpp"
#include "pg/roles/own_rows.hpp"

extern "C" {
#include "postmaster/bgworker.h"
#include "utils/rls.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"
}

namespace outbox::pg {

namespace {

constexpr int cancel_interval = 100; // milliseconds

volatile sig_atomic_t has_timed_out = 0;

// STATEMENT_TIMEOUT cannot repeat: rearming it clears the indicator that a worker's SIGINT handler checks.
TimeoutId cancel_timer()
{
    static const TimeoutId id = RegisterTimeout(USER_TIMEOUT, [] {
        has_timed_out = 1;
        InterruptPending = 1;
        QueryCancelPending = 1;
    });
    return id;
}

// A client's statement_timeout is its own choice, but our workers have none.
[[maybe_unused]] bool lacks_timeout()
{
    const bool is_our_worker =
        MyBgworkerEntry != nullptr && strcmp(MyBgworkerEntry->bgw_library_name, "outbox_relay") == 0;
    return is_our_worker && !in_user_code() && !get_timeout_active(cancel_timer()) &&
           !get_timeout_active(STATEMENT_TIMEOUT) && !get_timeout_indicator(STATEMENT_TIMEOUT, false);
}

} // namespace

Caller enter_user_code(const UserCode &code)
{
    if (code.timeout > 0)
        cancel_user_code_after(code.timeout);
    Assert(!lacks_timeout());
    Caller caller{.nest_level = NewGUCNestLevel(), .had_snapshot = ActiveSnapshotSet()};
    if (!caller.had_snapshot)
        PushActiveSnapshot(GetTransactionSnapshot());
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
    if (!caller.had_snapshot)
        PopActiveSnapshot();
}

void cancel_user_code_after(int milliseconds)
{
    has_timed_out = 0;
    enable_timeout_every(cancel_timer(), TimestampTzPlusMilliseconds(GetCurrentTimestamp(), milliseconds),
                         cancel_interval);
}

bool has_user_code_timed_out()
{
    return has_timed_out != 0;
}

void end_user_code_timeout()
{
    disable_timeout(cancel_timer(), false);
    QueryCancelPending = 0;
}

} // namespace outbox::pg
