#include "relay/lane/lane_process.hpp"

#include "pg/extension.hpp"
#include "pg/settings.hpp"
#include "relay/store/claim_board.hpp"
#include "worker/crash_mark.hpp"
#include "worker/server_log.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "storage/ipc.h"
}

namespace outbox::relay {

namespace {

// Without a minimum lifetime, a very low memory limit would only restart the worker.
constexpr std::chrono::seconds least_life{5};

End how_it_ends = End::failed;

void detach(int, Datum slot)
{
    show_no_claims(DatumGetInt32(slot));
    if (how_it_ends == End::obsolete)
        stats::clear_entry(DatumGetInt32(slot));
    else
        stats::show_stopped(DatumGetInt32(slot), how_it_ends == End::yielded);
    detach_worker(WorkerKind::lane, DatumGetInt32(slot), how_it_ends);
}

End run(int slot, LaneIdentity identity, End (*work)(int, const LaneIdentity &))
try {
    if (!lock_lane(identity.relay_id, identity.lane))
        return End::failed; // an earlier worker still has the lock
    in_transaction("reading the extension", [&] { identity.extension = pg::call([] { return pg::extension_oid(); }); });
    if (!OidIsValid(identity.extension))
        return End::obsolete;
    return work(slot, identity);
} catch (const Gone &) {
    return End::obsolete;
} catch (const Dismissed &) {
    return End::in_order;
} catch (const pg::Error &error) {
    if (!passes_by_itself(error))
        throw;
    return End::in_order; // the keeper restarts it immediately
}

} // namespace

void run_lane_process(Datum argument, const char *noun, End (*work)(int slot, const LaneIdentity &))
{
    pg::entry([&] {
        begin_worker();
        const auto key = attach_worker(WorkerKind::lane, DatumGetInt32(argument));
        if (!key)
            return;
        // Static, because the error that ends the worker is logged after all other objects are gone.
        static const std::string name = own_slot().name;
        static const LogScope scope({.relay = name, .lane = key->shard, .noun = noun});
        before_shmem_exit(detach, argument);
        pg::call([] { watch_for_crash(own_slot().counts_crash); });
        connect_to_database(key->database);
        how_it_ends = run(DatumGetInt32(argument), {InvalidOid, key->id, name, key->shard, noun}, work);
    });
    proc_exit(0);
}

bool exceeds_memory_limit(int slot, LaneDisplay &display)
{
    const std::int64_t limit = pg::settings::worker_memory_limit * 1024L;
    return limit > 0 && display.counts().memory > limit && Clock::now() - lane_entry(slot).attached_at > least_life;
}

void log_memory_restart(LaneDisplay &display)
{
    const std::string memory = std::to_string(display.counts().memory / 1024 / 1024);
    pg::call([&] {
        ereport(LOG,
                errmsg("outbox_relay: %s uses %s MB of memory, more than outbox_relay.worker_memory_limit",
                       display.name().c_str(), memory.c_str()),
                errdetail("The lane will shut down cleanly and restart."),
                errhint("If this recurs, lower outbox_relay.max_claims_size or outbox_relay.max_in_flight_size, or "
                        "raise the limit."));
    });
}

} // namespace outbox::relay
