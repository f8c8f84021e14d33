#include "pg/roles/user_code.hpp"

#include "pg/nested_settings.hpp"
#include "pg/roles/own_rows.hpp"

extern "C" {
#include "postmaster/bgworker.h"
#include "utils/guc_tables.h"
#include "utils/rls.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"
}

namespace outbox::pg {

namespace {

constexpr int cancel_interval = 100; // milliseconds

volatile sig_atomic_t has_timed_out = 0;
volatile sig_atomic_t was_transaction_timeout = 0;

void cancel(bool is_transaction_timeout)
{
    has_timed_out = 1;
    was_transaction_timeout = is_transaction_timeout ? 1 : 0;
    InterruptPending = 1;
    QueryCancelPending = 1;
}

// STATEMENT_TIMEOUT cannot repeat: rearming it clears the indicator that a worker's SIGINT handler checks.
TimeoutId cancel_timer()
{
    static const TimeoutId id = RegisterTimeout(USER_TIMEOUT, [] { cancel(false); });
    return id;
}

// The pointer through which a boolean setting changes its variable. The setting must exist.
bool *&variable_of_setting(const char *name)
{
#if PG_VERSION_NUM >= 190000
    return ::find_option(name, false, false, ERROR)->_bool.variable;
#elif PG_VERSION_NUM >= 160000
    return reinterpret_cast<config_bool *>(::find_option(name, false, false, ERROR))->variable;
#else
    config_generic **setting = get_guc_variables();
    while (strcmp((*setting)->name, name) != 0)
        ++setting;
    return reinterpret_cast<config_bool *>(*setting)->variable;
#endif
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

void disarm_fatal_settings()
{
    static bool ignored = false;
    variable_of_setting("exit_on_error") = &ignored;
#if PG_VERSION_NUM >= 170000
    RegisterTimeout(TRANSACTION_TIMEOUT, [] { cancel(true); });
#endif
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

bool has_transaction_timed_out()
{
    return has_timed_out != 0 && was_transaction_timeout != 0;
}

void end_user_code_timeout()
{
    disable_timeout(cancel_timer(), false);
    QueryCancelPending = 0;
}

} // namespace outbox::pg
