// The launcher: one per server, started and restarted by the postmaster. It starts a keeper in every database
// that has the extension. It cannot look into a database from outside, so it finds out by starting a keeper
// there, which ends at once where there is nothing to keep. It also starts the workers that the keepers enable
// (worker_starter.hpp).
//
// Every case in which a keeper starts or ends:
//   server start, crash of any backend   shared memory is new: all databases are looked at
//   CREATE EXTENSION                     its script asks for a keeper; the request counts at commit, not on rollback
//   a catalog of another version         the keeper says so in the log, and ends
//   ALTER EXTENSION UPDATE               as CREATE EXTENSION
//   DROP EXTENSION                       the keeper and its lanes see it in their next transaction, and end
//   DROP EXTENSION rolled back           nothing was visible to them
//   CREATE DATABASE (also TEMPLATE)      a new database is looked at: the hook of utility_hook.cpp asks for that,
//                                        and a scan every minute is the net under it
//   DROP DATABASE, RENAME,               utility_hook.cpp holds the database: its workers are ended, none is started
//   SET TABLESPACE, use as TEMPLATE      until the command ends; if it failed, or the database is still there, the
//                                        keeper comes back
//   a keeper ends on an error            it is started again after a second, doubling up to a minute
//   out of worker slots                  it yields like any other worker, and comes back when it has work
//   the holder of a database is gone     the hold ends with it
//   standby                              the launcher starts when recovery has finished, and then all, after
//                                        former_primary.hpp has judged the promotion
//   pg_upgrade                           the launcher is not registered
#include "supervisor/launcher.hpp"

#include "pg/compat.hpp"
#include "pg/guard.hpp"
#include "pg/settings.hpp"
#include "supervisor/former_primary.hpp"
#include "supervisor/worker_starter.hpp"
#include "worker/crash_mark.hpp"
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

PGDLLEXPORT void outbox_launcher_main(Datum argument);
}

namespace outbox::relay {

namespace {

constexpr std::chrono::minutes scan_interval{1};
constexpr std::chrono::seconds retry_interval{1};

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
    OidList found{static_cast<Oid *>(palloc(sizeof(Oid))), 0};
    Relation catalog = table_open(DatabaseRelationId, AccessShareLock);
    TableScanDesc scan = table_beginscan_catalog(catalog, 0, nullptr);
    HeapTuple tuple = nullptr;
    while (HeapTupleIsValid(tuple = heap_getnext(scan, ForwardScanDirection))) {
        auto *database = reinterpret_cast<Form_pg_database>(GETSTRUCT(tuple));
        const bool chosen = pg::settings::selects_database(NameStr(database->datname));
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
            const Oid database = stats::database_of(slot);
            if (OidIsValid(database) &&
                !pg::call([&] { return SearchSysCacheExists1(DATABASEOID, ObjectIdGetDatum(database)); }))
                stats::clear_entry(slot);
        }
    });
}

class Launcher {
  public:
    void run();

  private:
    static std::set<Oid> list_databases();
    void scan();
    static void release_holds();
    bool release_unknown_databases();
    bool wants_unknown_database();

    supervisor::WorkerStarter starter_;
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
    next_scan_ = Clock::now() + scan_interval;
    std::erase_if(looked_at_, [&](Oid database) { return !databases_.contains(database); });

    bool is_full = false;
    {
        const RegistryLock lock;
        for (const Oid database : databases_) {
            if (looked_at_.contains(database))
                continue;
            if (claim_slot({WorkerKind::keeper, database}) < 0) {
                // Keepers of databases without the extension will soon make room.
                is_full = true;
                for_each_slot(WorkerKind::keeper, InvalidOid,
                              [&](const WorkerSlot &keeper, int) { is_full &= keeper.workers_needed > 0; });
                next_scan_ = is_full ? next_scan_ : Clock::now() + retry_interval;
                break;
            }
            looked_at_.insert(database);
        }
    }
    if (is_full)
        warn_of_max_lanes("some databases");
}

// A hold ends with its holder, even if the holder ended without a word.
void Launcher::release_holds()
{
    const RegistryLock lock;
    for_each_slot(WorkerKind::keeper, InvalidOid, [](WorkerSlot &entry, int) {
        if (entry.held_by != 0 && kill(entry.held_by, 0) != 0 && errno == ESRCH)
            entry.held_by = 0;
    });
}

// Ends the workers of databases that were dropped, or are no longer chosen. False: some are still running.
bool Launcher::release_unknown_databases()
{
    const RegistryLock lock;
    bool released = true;
    for_each_slot(WorkerKind::keeper, InvalidOid, [&](WorkerSlot &keeper, int) {
        const Oid database = keeper.key.database;
        if (keeper.held_by != 0 || databases_.contains(database))
            return;
        for_each_worker(database, [](WorkerSlot &entry, int) { entry.enabled = entry.key.kind == WorkerKind::keeper; });
        keeper.not_before = Clock::now() + retry_interval;
        released &= release_database(database);
    });
    return released;
}

// A keeper is wanted in a database made since the last scan.
bool Launcher::wants_unknown_database()
{
    const RegistryLock lock;
    bool wanted = false;
    for_each_slot(WorkerKind::keeper, InvalidOid,
                  [&](const WorkerSlot &keeper, int) { wanted |= !databases_.contains(keeper.key.database); });
    return wanted;
}

void Launcher::run()
{
    set_resting_activity("waiting for databases to look after");
    while (!stop_requested()) {
        const bool settings_read = attend_server();
        if (settings_read)
            for_each_worker(InvalidOid, [](WorkerSlot &entry, int) { entry.requested = true; });
        release_holds();
        if (take_database_scan_request() || settings_read || Clock::now() >= next_scan_ || wants_unknown_database()) {
            scan();
            if (!release_unknown_databases())
                next_scan_ = Clock::now() + retry_interval;
        }
        wait_for_latch(std::min(starter_.run(), next_scan_), Wait::databases);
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
        pg::call([] { relay::watch_for_crash(relay::launcher_counts_crash()); });
        supervisor::judge_promotion();
        relay::Launcher().run();
    });
    // Stopped by request: exit code 1, so that the postmaster starts it again unless it is going down itself.
    proc_exit(1);
}
