#include "log/read/standby_gate.hpp"

#include "pg/postgres.hpp"

#include <algorithm>

extern "C" {
#include "access/xlog.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/lwlock.h"
}

namespace outbox::log {

namespace {

bool replication_is_synchronous()
{
    return max_wal_senders > 0 && SyncRepStandbyNames != nullptr && *SyncRepStandbyNames != '\0';
}

// By as many standbys as synchronous_standby_names requires.
XLogRecPtr flushed_by_standbys()
{
    LWLockAcquire(SyncRepLock, LW_SHARED);
    const XLogRecPtr position = WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH];
    LWLockRelease(SyncRepLock);
    return position;
}

} // namespace

void StandbyGate::close(Clock::time_point now)
{
    if (!replication_is_synchronous())
        return;
    awaited_ = GetFlushRecPtr(nullptr);
    closed_since_ = now;
}

bool StandbyGate::poll()
{
    if (closed_since_ && (!replication_is_synchronous() || flushed_by_standbys() >= awaited_))
        closed_since_.reset();
    return !closed_since_;
}

StandbyGate::Clock::time_point StandbyGate::next_poll(Clock::time_point now) const
{
    if (!closed_since_)
        return Clock::time_point::max();
    const Clock::time_point next = now + (now - *closed_since_) / 4;
    return is_overdue(now) ? next : std::min(next, *closed_since_ + overdue_after);
}

} // namespace outbox::log
