#include "relay/store/worker_demand.hpp"

#include "log/as_owner.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "worker/turns.hpp"

extern "C" {
#include "commands/dbcommands.h"
#include "utils/lsyscache.h"
}

namespace outbox::relay {

int workers_needed(const std::vector<Relay> &relays)
{
    int workers = 1; // the keeper
    for (const Relay &relay : relays)
        workers += relay.is_active() && !relay.has_consumer ? relay.wanted_lanes : 0;
    if (std::ranges::count(relays, default_relay, &Relay::name) == 0 && awaits_default_relay())
        ++workers;
    return workers + (has_running_jobs() ? 1 : 0) + (pg::query("SELECT FROM outbox.archive").empty() ? 0 : 1);
}

void warn_if_slots_are_short()
{
    int workers = 0;
    log::as_owner([&] { workers = workers_needed(load_supervised()); });
    warn_if_slots_are_short(workers);
}

void warn_if_slots_are_short(int workers)
{
    if (!pg::call([] { return pg::settings::selects_database(get_database_name(MyDatabaseId)); }))
        return;
    int lanes = workers - 1; // at most
    {
        const RegistryLock lock;
        workers += worker::workers_needed_except(MyDatabaseId);
        for_each_slot(WorkerKind::keeper, InvalidOid, [&](const WorkerSlot &keeper, int) {
            lanes += keeper.key.database == MyDatabaseId ? 0 : std::max(keeper.workers_needed - 1, 0);
        });
    }
    const int needed = worker::processes_for(workers);
    pg::call([&] {
        if (lanes > registry_capacity())
            ereport(WARNING, errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
                    errmsg("the server's lanes and inboxes exceed outbox_relay.max_lanes"),
                    errdetail("The excess lanes do not start, and their events wait in the log."),
                    errhint("Set outbox_relay.max_lanes to at least %d, and restart the server.", lanes));
        else if (needed > max_worker_processes)
            ereport(WARNING, errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
                    errmsg("the workers of outbox_relay will take turns, because max_worker_processes is %d",
                           max_worker_processes),
                    errdetail("Events wait for their worker's turn, usually for a few seconds."),
                    errhint("To avoid that, set max_worker_processes to at least %d, and restart the server.", needed));
    });
}

} // namespace outbox::relay
