#include "worker/commit_actions.hpp"

#include "worker/registry.hpp"

extern "C" {
#include "access/xact.h"
#include "catalog/pg_extension.h"
#include "storage/lock.h"
#include "utils/resowner.h"
}

namespace outbox::relay {

namespace {

struct Wishes {
    bool relays_changed;
    bool keeper_wanted;
    bool wakes_webhooks_and_jobs;
    bool databases_changed;
    Oid held;
};
Wishes wishes;
Wishes granted; // by the transaction that is committing, until it has woken the workers

// Another session may commit a prepared transaction, even after a restart. Only its locks survive that, so one of them
// says that it has changed the relays. No extension has this OID.
LOCKTAG prepared_change_tag()
{
    LOCKTAG tag;
    SET_LOCKTAG_OBJECT(tag, MyDatabaseId, ExtensionRelationId, InvalidOid, 0);
    return tag;
}

void mark_prepared_change()
{
    const LOCKTAG tag = prepared_change_tag();
    if (wishes.relays_changed || wishes.keeper_wanted)
        (void)LockAcquire(&tag, RowExclusiveLock, false, false);
}

// A savepoint that is rolled back leaves its wish behind: to look once more in vain costs nothing.
void grant(bool committed)
{
    if (OidIsValid(wishes.held))
        release_held_database(wishes.held);
    if (committed && wishes.keeper_wanted)
        request_keeper(MyDatabaseId);
    if (committed && wishes.relays_changed)
        count_relay_change(); // a process that waits for a lock of this transaction must find the change counted
    if ((committed && wishes.databases_changed) || OidIsValid(wishes.held))
        request_database_scan();
    granted = committed ? wishes : Wishes{};
    wishes = {};
}

// Other processes learn of a transaction's changes to the catalog only after its commit callbacks. A worker that was
// woken by then could see the request for a retry, but still call the function that the same transaction has repaired.
void on_release(ResourceReleasePhase phase, bool, bool, void *)
{
    if (phase != RESOURCE_RELEASE_AFTER_LOCKS)
        return;
    const Wishes due = std::exchange(granted, {});
    if (due.relays_changed)
        wake_for_relay_change(MyDatabaseId);
    else if (due.wakes_webhooks_and_jobs)
        for_each_worker(MyDatabaseId, [](WorkerSlot &entry, int) {
            if (entry.key.kind == WorkerKind::jobs || std::strcmp(entry.name, webhook_relay) == 0)
                request_worker(entry);
        });
}

void on_transaction_end(XactEvent event, void *)
{
    switch (event) {
    case XACT_EVENT_PRE_PREPARE:
        mark_prepared_change();
        break;
    case XACT_EVENT_PREPARE:
    case XACT_EVENT_COMMIT:
    case XACT_EVENT_ABORT:
        grant(event == XACT_EVENT_COMMIT);
        break;
    default:
        break;
    }
}

Wishes &wish()
{
    static bool registered = false;
    if (!registered) {
        RegisterXactCallback(on_transaction_end, nullptr);
        RegisterResourceReleaseCallback(on_release, nullptr);
    }
    registered = true;
    return wishes;
}

} // namespace

// ShareLock conflicts with a prepared transaction's RowExclusiveLock, but not with another caller's.
bool has_prepared_relay_change()
{
    const LOCKTAG tag = prepared_change_tag();
    if (LockAcquire(&tag, ShareLock, false, true) == LOCKACQUIRE_NOT_AVAIL)
        return true;
    LockRelease(&tag, ShareLock, false);
    return false;
}

void announce_relay_change_at_commit()
{
    wish().relays_changed = true;
}

void request_keeper_at_commit()
{
    wish().keeper_wanted = true;
}

void wake_webhooks_and_jobs_at_commit()
{
    wish().wakes_webhooks_and_jobs = true;
}

void request_database_scan_at_commit()
{
    wish().databases_changed = true;
}

void release_database_at_end(Oid database)
{
    wish().held = database;
}

} // namespace outbox::relay
