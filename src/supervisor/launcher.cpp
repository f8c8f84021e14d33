// The launcher: one per server, started and restarted by the postmaster. It starts a keeper in every database
// that has the extension. It cannot look into a database from outside, so it finds out by starting a keeper
// there, which ends at once where there is nothing to keep.
//
// Every case in which a keeper starts or ends:
//   server start, crash of any backend   shared memory is new: all databases are looked at
//   CREATE EXTENSION                     its script asks for a keeper; the request counts at commit, not on rollback
//   DROP EXTENSION                       the keeper and its lanes see it in their next transaction, and end
//   DROP EXTENSION rolled back           nothing was visible to them
//   CREATE DATABASE (also TEMPLATE)      a new database is looked at: the hook of utility_hook.cpp asks for that,
//                                        and a scan every minute is the net under it
//   DROP DATABASE, RENAME,               utility_hook.cpp holds the database: its workers are ended, none is started
//   SET TABLESPACE, use as TEMPLATE      until the command ends; if it failed, or the database is still there, the
//                                        keeper comes back
//   a keeper ends on an error            it is started again after a second, doubling up to a minute
//   out of worker slots                  said in the log, tried again every minute
//   the holder of a database is gone     the hold ends with it
//   standby                              the launcher starts when recovery has finished: promotion starts all
//   pg_upgrade                           the launcher is not registered
#include "supervisor/launcher.hpp"

#include "pg/compat.hpp"
#include "pg/guard.hpp"
#include "pg/settings.hpp"
#include "worker/registry.hpp"
#include "worker/worker.hpp"
#include "stats/lane_stats.hpp"

#include <set>

extern "C" {
#include "access/genam.h"
#include "access/heapam.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/pg_database.h"
#include "storage/ipc.h"
#include "storage/procarray.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"
#include "utils/varlena.h"

PGDLLEXPORT void outbox_launcher_main(Datum argument);
}

namespace outbox::relay {

namespace {

constexpr long scan_interval = 60'000; // milliseconds
constexpr long retry_interval = 1'000;

void forget_launcher(int, Datum)
{
    set_launcher(-1);
}

struct OidList {
    Oid *oids;
    std::size_t count;
};

OidList read_databases()
{
    PushActiveSnapshot(GetTransactionSnapshot());
    List *names = NIL;
    (void)SplitIdentifierString(pstrdup(pg::settings::databases), ',', &names); // the setting's check hook split it

    OidList found{static_cast<Oid *>(palloc(sizeof(Oid))), 0};
    Relation catalog = table_open(DatabaseRelationId, AccessShareLock);
    TableScanDesc scan = table_beginscan_catalog(catalog, 0, nullptr);
    HeapTuple tuple = nullptr;
    while (HeapTupleIsValid(tuple = heap_getnext(scan, ForwardScanDirection))) {
        auto *database = reinterpret_cast<Form_pg_database>(GETSTRUCT(tuple));
        bool chosen = names == NIL;
        ListCell *cell = nullptr;
        foreach (cell, names)
            chosen |= std::strcmp(static_cast<char *>(lfirst(cell)), NameStr(database->datname)) == 0;
        const bool half_dropped = database->datconnlimit < -1;
        if (!chosen || !database->datallowconn || half_dropped)
            continue;
        found.oids = static_cast<Oid *>(repalloc(found.oids, sizeof(Oid) * (found.count + 1)));
        found.oids[found.count++] = database->oid;
    }
    table_endscan(scan);
    table_close(catalog, AccessShareLock);
    PopActiveSnapshot();
    return found;
}

// Lanes of a database that is no more would take the places of others.
void clear_stats_of_dropped_databases()
{
    in_transaction("looking for dropped databases", [] {
        for (int slot = 0; slot < stats::lane_stats_capacity(); ++slot) {
            stats::LaneStats shown;
            stats::read_entry(slot, &shown);
            if (OidIsValid(shown.database) &&
                !pg::call([&] { return SearchSysCacheExists1(DATABASEOID, ObjectIdGetDatum(shown.database)); }))
                stats::clear_entry(slot);
        }
    });
}

class Launcher {
  public:
    void run();

  private:
    static std::set<Oid> list_databases();
    struct Next {
        int slot;  // -1: none
        bool more; // one will be due soon
    };

    void scan();
    static void release_holds();
    bool start_keepers();
    Next take_next();
    bool wants_unknown_database();

    std::set<Oid> databases_; // as the last scan found them
    std::set<Oid> looked_at_; // databases whose keeper was wanted once; what became of it is the keeper's business
    Clock::time_point next_scan_{};
};

// Databases that accept connections, as far as outbox_relay.databases allows.
std::set<Oid> Launcher::list_databases()
{
    std::set<Oid> databases;
    in_transaction("looking for databases", [&] {
        const auto list = pg::call([] { return read_databases(); });
        databases.insert(list.oids, list.oids + list.count);
    });
    return databases;
}

void Launcher::scan()
{
    databases_ = list_databases();
    clear_stats_of_dropped_databases();
    next_scan_ = Clock::now() + std::chrono::milliseconds(scan_interval);
    std::erase_if(looked_at_, [&](Oid database) { return !databases_.contains(database); });

    const RegistryLock lock;
    for (int slot = 0; slot < registry_capacity(); ++slot) {
        const WorkerSlot &entry = keeper_entry(slot);
        if (entry.pid != 0 && !databases_.contains(entry.key.database))
            kill(entry.pid, SIGTERM); // no longer chosen
    }
    for (const Oid database : databases_) {
        if (looked_at_.contains(database))
            continue;
        if (claim_slot({WorkerKind::keeper, database}) < 0) {
            next_scan_ = {}; // as many keepers as the server has workers: goes on when one of them ends
            break;
        }
        looked_at_.insert(database);
    }
}

// A hold ends with its holder, even if the holder ended without a word.
void Launcher::release_holds()
{
    const RegistryLock lock;
    for (int slot = 0; slot < registry_capacity(); ++slot) {
        WorkerSlot &entry = keeper_entry(slot);
        if (entry.held_by != 0 && kill(entry.held_by, 0) != 0 && errno == ESRCH)
            entry.held_by = 0;
    }
}

// Finds the next keeper to be started, if its time has come.
Launcher::Next Launcher::take_next()
{
    const RegistryLock lock;
    Next next{-1, false};
    for (int slot = 0; slot < registry_capacity(); ++slot) {
        const WorkerSlot &entry = keeper_entry(slot);
        if (entry.starting())
            return {-1, true}; // one at a time
        if (!entry.wanted() || entry.held_by != 0)
            continue;
        if (!databases_.contains(entry.key.database))
            next.more = !release_database(entry.key.database) || next.more;
        else if (!entry.may_start())
            next.more = true;
        else if (next.slot < 0)
            next.slot = slot;
    }
    return next;
}

// Starts what may be started, one keeper at a time: a server with many databases that do not have the extension
// must not spend all its worker slots on looking at them. Returns true if one is left to be started soon.
bool Launcher::start_keepers()
{
    if (wants_unknown_database())
        scan();
    const Next next = take_next();
    if (next.slot < 0)
        return next.more;
    if (!start_worker(WorkerKind::keeper, next.slot,
                      describe_worker("outbox_keeper_main", "outbox_relay keeper", "outbox_relay keeper")))
        warn_of_missing_slot("a keeper");
    return true;
}

// A keeper is wanted in a database made since the last scan.
bool Launcher::wants_unknown_database()
{
    const RegistryLock lock;
    for (int slot = 0; slot < registry_capacity(); ++slot)
        if (keeper_entry(slot).wanted() && !databases_.contains(keeper_entry(slot).key.database))
            return true;
    return false;
}

void Launcher::run()
{
    set_resting_activity("waiting for databases to look after");
    while (!stop_requested()) {
        if (attend_server() || take_database_scan_request() || Clock::now() >= next_scan_)
            scan();
        release_holds();
        const bool soon = start_keepers();
        wait_for_latch(soon ? retry_interval : scan_interval, Wait::databases);
    }
}

} // namespace

void register_launcher()
{
    BackgroundWorker worker = describe_worker("outbox_launcher_main", "outbox_relay launcher", "outbox_relay launcher");
    worker.bgw_restart_time = 1;
    RegisterBackgroundWorker(&worker);
}

} // namespace outbox::relay

void outbox_launcher_main(Datum)
{
    using namespace outbox;
    pg::entry([] {
        relay::begin_worker();
        relay::connect_to_database(InvalidOid);
        before_shmem_exit(relay::forget_launcher, 0);
        relay::set_launcher(pg::compat::my_proc_number());
        relay::Launcher().run();
    });
    // Stopped by request: exit code 1, so that the postmaster starts it again unless it is going down itself.
    proc_exit(1);
}
