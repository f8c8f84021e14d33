#include "pg/attempt.hpp"

extern "C" {
#include "access/xact.h"
#include "utils/resowner.h"
}

namespace outbox::pg::detail {

namespace {

bool must_be_raised(const ErrorData &error)
{
    if (error.sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE)
        return true;
    switch (ERRCODE_TO_CATEGORY(error.sqlerrcode)) {
    case ERRCODE_TRANSACTION_ROLLBACK:
    case ERRCODE_INSUFFICIENT_RESOURCES:
    case ERRCODE_OPERATOR_INTERVENTION:
    case ERRCODE_SYSTEM_ERROR:
        return true;
    default:
        return false;
    }
}

// During a COMMIT or PREPARE TRANSACTION, a server with assertions aborts when a subtransaction directly below the top
// one is rolled back, although that works. It accepts the rollback inside another subtransaction, which is released.
bool needs_outer_subtransaction()
{
#ifdef USE_ASSERT_CHECKING
    return IsTransactionBlock() && !IsSubTransaction();
#else
    return false;
#endif
}

} // namespace

ErrorData *attempt(void (*body)(void *), void *context, OnSuccess on_success)
{
    MemoryContext caller_context = CurrentMemoryContext;
    ResourceOwner caller_owner = CurrentResourceOwner;
    ErrorData *volatile error = nullptr;

    const bool has_outer = needs_outer_subtransaction();
    if (has_outer)
        BeginInternalSubTransaction(nullptr);
    BeginInternalSubTransaction(nullptr);
    MemoryContextSwitchTo(caller_context);
    PG_TRY();
    {
        body(context);
        if (on_success == OnSuccess::keep)
            ReleaseCurrentSubTransaction();
        else
            RollbackAndReleaseCurrentSubTransaction();
    }
    PG_CATCH();
    {
        MemoryContextSwitchTo(caller_context);
        error = CopyErrorData();
        FlushErrorState();
        RollbackAndReleaseCurrentSubTransaction();
    }
    PG_END_TRY();
    if (has_outer)
        ReleaseCurrentSubTransaction();
    MemoryContextSwitchTo(caller_context);
    CurrentResourceOwner = caller_owner;

    if (error != nullptr && must_be_raised(*error))
        ReThrowError(error);
    return error;
}

} // namespace outbox::pg::detail
