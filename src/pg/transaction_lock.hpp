// Locks that last until the (sub)transaction ends. What a statement locks belongs to its cursor first, and goes with
// that if a FETCH fails behind a younger savepoint, though rows of earlier ones stay.
//
// Server regime. If an error is raised, the abort puts the owner of resources back.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "storage/lmgr.h"
#include "storage/lock.h"
#include "utils/resowner.h"
}

namespace outbox::pg {

inline LockAcquireResult lock_until_end(const LOCKTAG &tag, LOCKMODE mode)
{
    ResourceOwner statement = CurrentResourceOwner;
    CurrentResourceOwner = CurTransactionResourceOwner;
    const LockAcquireResult result = LockAcquire(&tag, mode, false, false);
    CurrentResourceOwner = statement;
    return result;
}

// False: another session is in the way.
inline bool try_lock_until_end(const LOCKTAG &tag, LOCKMODE mode)
{
    ResourceOwner statement = std::exchange(CurrentResourceOwner, CurTransactionResourceOwner);
    const LockAcquireResult result = LockAcquire(&tag, mode, false, true);
    CurrentResourceOwner = statement;
    return result != LOCKACQUIRE_NOT_AVAIL;
}

// Undoes one of these calls of the current (sub)transaction.
inline void unlock_early(const LOCKTAG &tag, LOCKMODE mode)
{
    ResourceOwner statement = std::exchange(CurrentResourceOwner, CurTransactionResourceOwner);
    (void)LockRelease(&tag, mode, false);
    CurrentResourceOwner = statement;
}

// The relation may be gone when the lock is there.
inline void lock_until_end(Oid relation, LOCKMODE mode)
{
    ResourceOwner statement = CurrentResourceOwner;
    CurrentResourceOwner = CurTransactionResourceOwner;
    LockRelationOid(relation, mode);
    CurrentResourceOwner = statement;
}

} // namespace outbox::pg
