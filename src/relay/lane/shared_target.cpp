#include "relay/lane/shared_target.hpp"

#include "worker/registry.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "commands/dbcommands.h"
#include "utils/lsyscache.h"
}

namespace outbox::relay {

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
        for_each_slot(WorkerKind::lane, InvalidOid, [&](const WorkerSlot &entry, int) {
            if (entry.enabled && entry.target == target && entry.key.database != MyDatabaseId)
                other = entry.key.database;
        });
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
