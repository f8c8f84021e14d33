#include "capture/event/key_wait.hpp"

#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/nested_settings.hpp"

extern "C" {
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/fmgrprotos.h"
}

#include <span>

namespace outbox::capture {

namespace {

// The server reports this in place of the process of a prepared transaction.
constexpr int no_process = 0;

LocalTransactionId preparing = InvalidLocalTransactionId;

struct Request {
    const LOCKTAG &tag;
    LOCKMODE mode;
    ResourceOwner owner;
};

bool acquire(const Request &request, bool dont_wait = false)
{
    ResourceOwner current = std::exchange(CurrentResourceOwner, request.owner);
    const LockAcquireResult result = LockAcquire(&request.tag, request.mode, false, dont_wait);
    CurrentResourceOwner = current;
    return result != LOCKACQUIRE_NOT_AVAIL;
}

// Raises lock_not_available when the time is up. The subtransaction waits, and the owner gets the lock only when the
// timer can no longer interfere, so that an error never leaves it with the lock.
void acquire_within(const Request &request, int milliseconds)
{
    auto wait = [&] {
        pg::set_nested({{"lock_timeout", psprintf("%d", milliseconds)}});
        (void)LockAcquire(&request.tag, request.mode, false, false);
        CHECK_FOR_INTERRUPTS();
        (void)acquire(request);
    };
    if (ErrorData *error = pg::attempt(wait, pg::OnSuccess::roll_back))
        ReThrowError(error);
}

bool try_within(const Request &request, int milliseconds)
{
    MemoryContext caller = CurrentMemoryContext;
    volatile bool acquired = true;
    PG_TRY();
    {
        acquire_within(request, milliseconds);
    }
    PG_CATCH();
    {
        if (geterrcode() != ERRCODE_LOCK_NOT_AVAILABLE)
            PG_RE_THROW();
        MemoryContextSwitchTo(caller);
        FlushErrorState();
        acquired = false;
    }
    PG_END_TRY();
    return acquired;
}

// The processes that hold the lock in a conflicting mode, or are in its queue for one.
List *blockers_of(const Request &request)
{
    const LOCKMASK conflicts = GetLockTagsMethodTable(&request.tag)->conflictTab[request.mode];
    const LockData *all = GetLockStatusData();
    List *processes = NIL;
    for (const LockInstanceData &lock : std::span(all->locks, all->nelements))
        if (std::memcmp(&lock.locktag, &request.tag, sizeof(LOCKTAG)) == 0 &&
            ((lock.holdMask | LOCKBIT_ON(lock.waitLockMode)) & conflicts) != 0)
            processes = list_append_unique_int(processes, lock.pid);
    pfree(all->locks);
    return processes;
}

std::span<const int32> blockers_of(int process)
{
    ArrayType *processes = DatumGetArrayTypeP(DirectFunctionCall1(pg_blocking_pids, Int32GetDatum(process)));
    return {reinterpret_cast<const int32 *>(ARR_DATA_PTR(processes)),
            static_cast<std::size_t>(ArrayGetNItems(ARR_NDIM(processes), ARR_DIMS(processes)))};
}

// A blocker may itself be waiting, for a lock of any kind.
bool depends_on_prepared(const Request &request)
{
    List *processes = blockers_of(request);
    for (int i = 0; i < list_length(processes) && !list_member_int(processes, no_process); i++)
        for (const int blocker : blockers_of(list_nth_int(processes, i)))
            processes = list_append_unique_int(processes, blocker);
    return list_member_int(processes, no_process);
}

// Each round is a real wait, and outlasts deadlock_timeout, so the server still finds the deadlocks that it can see.
// The session's lock_timeout applies to all rounds together.
void wait_in_rounds(const Request &request)
{
    const int round = 2 * std::min(DeadlockTimeout, PG_INT32_MAX / 2);
    std::int64_t waited = 0;
    for (; LockTimeout == 0 || LockTimeout - waited > round; waited += round) {
        if (try_within(request, round))
            return;
        if (depends_on_prepared(request))
            ereport(ERROR, errcode(ERRCODE_T_R_DEADLOCK_DETECTED),
                    errmsg("PREPARE TRANSACTION waited too long for a prepared transaction"),
                    errdetail("An ordering key of this transaction's events is not available until a prepared "
                              "transaction ends, whose commit may in turn be waiting for this one."),
                    errhint("Retry the transaction. If this persists, look for a forgotten transaction in "
                            "pg_prepared_xacts."));
    }
    acquire_within(request, static_cast<int>(LockTimeout - waited));
}

} // namespace

void note_prepare()
{
    preparing = pg::compat::my_local_transaction_id();
}

void acquire_key_lock(const LOCKTAG &tag, LOCKMODE mode, ResourceOwner owner)
{
    const Request request{.tag = tag, .mode = mode, .owner = owner};
    const bool is_preparing = preparing == pg::compat::my_local_transaction_id();
    if (!acquire(request, is_preparing))
        wait_in_rounds(request);
}

} // namespace outbox::capture
