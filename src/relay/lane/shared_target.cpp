#include "relay/lane/shared_target.hpp"

#include "pg/extension.hpp"
#include "worker/registry.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "commands/dbcommands.h"
#include "utils/lsyscache.h"
}

OUTBOX_SQL_FUNCTION(outbox_database_sharing_with)

namespace outbox::relay {

namespace {

// Under the registry's lock. InvalidOid if there is none.
Oid other_database_with(std::size_t target)
{
    Oid other = InvalidOid;
    for_each_slot(WorkerKind::lane, InvalidOid, [&](const WorkerSlot &entry, int) {
        if (entry.enabled && target != 0 && entry.target == target && entry.key.database != MyDatabaseId)
            other = entry.key.database;
    });
    return other;
}

Oid database_sharing_with(int relay_id)
{
    const RegistryLock lock;
    std::size_t target = 0;
    for_each_slot(WorkerKind::lane, MyDatabaseId, [&](const WorkerSlot &entry, int) {
        if (entry.enabled && entry.key.id == relay_id && entry.target != 0)
            target = entry.target;
    });
    return other_database_with(target);
}

} // namespace

void forget_target(const LaneContext &lane)
{
    const RegistryLock lock;
    lane_entry(lane.slot).target = 0;
}

void warn_of_shared_target(const LaneContext &lane, const std::string &broker)
{
    const RelayOptions &options = lane.config.options;
    const bool has_exchange = broker.starts_with("amqp") && !options.exchange.empty();
    const std::string queue = has_exchange ? "" : options.routing_key.expand({});
    const std::size_t target =
        std::hash<std::string>()(broker.substr(broker.find('@') + 1) + '\n' + options.exchange + '\n' + queue);
    Oid other = InvalidOid;
    {
        const RegistryLock lock;
        if (std::exchange(lane_entry(lane.slot).target, target) == target)
            return;
        other = other_database_with(target);
    }
    if (OidIsValid(other))
        in_transaction("looking at the database", [&] {
            pg::call([&] {
                ereport(
                    WARNING,
                    errmsg("outbox_relay: databases \"%s\" and \"%s\" publish to the same exchange, topic or stream",
                           get_database_name(MyDatabaseId), get_database_name(other)),
                    errdetail("Consumers of relay \"%s\" receive the events of both.",
                              lane.identity.relay_name.c_str()),
                    errhint("If one is a test database, list only the real ones in outbox_relay.databases."));
            });
        });
}

} // namespace outbox::relay

Datum outbox_database_sharing_with(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    PG_RETURN_OID(pg::entry([&] { return relay::database_sharing_with(PG_GETARG_INT32(0)); }));
}
