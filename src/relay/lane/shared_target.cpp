#include "relay/lane/shared_target.hpp"

#include "pg/extension.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "worker/commit_actions.hpp"
#include "worker/registry.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "commands/dbcommands.h"
#include "utils/lsyscache.h"
}

OUTBOX_SQL_FUNCTION(outbox_default_exchange_user)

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

bool has_broker()
{
    return *pg::settings::amqp_url() != '\0';
}

// Under the registry's lock. With nullopt, it finds a keeper that has yet to look, unless that one keeps failing.
Oid other_database_that(std::optional<bool> uses_default_exchange)
{
    Oid other = InvalidOid;
    for_each_slot(WorkerKind::keeper, InvalidOid, [&](const WorkerSlot &keeper, int) {
        if (keeper.key.database != MyDatabaseId && keeper.uses_default_exchange == uses_default_exchange &&
            (uses_default_exchange.has_value() || keeper.failures == 0))
            other = keeper.key.database;
    });
    return other;
}

} // namespace

bool keep_default_exchange(bool has_events)
{
    const auto [is_used, waits, is_named] = pg::select<bool, bool, bool>(R"sql(
        SELECT bool_or(NOT waits) IS TRUE, bool_or(waits AND NOT paused) IS TRUE, bool_or(lacks_claim AND NOT waits) IS TRUE
          FROM outbox.default_exchange_users)sql")
                                                .front();
    {
        const RegistryLock lock;
        own_slot().uses_default_exchange = is_used;
        if (!has_broker() || !has_events || !(waits || is_named) || (waits && OidIsValid(other_database_that(true))))
            return true;
        if (waits && OidIsValid(other_database_that(std::nullopt)))
            return false;
        own_slot().uses_default_exchange = true;
    }
    pg::query("INSERT INTO outbox.exchange_claim SELECT log_id FROM outbox.installation ON CONFLICT DO NOTHING");
    if (waits)
        pg::call([] { announce_relay_change_at_commit(); });
    return true;
}

// This runs while an update is pending, so it reads only columns that every release has.
void reserve_default_exchange()
{
    const bool has_used = !pg::select<>(R"sql(
        SELECT FROM outbox.relay
         WHERE coalesce(options ->> 'exchange' = 'outbox', NOT options ? 'task') AND NOT options ?| '{server, handler, webhooks, consumer}'
           AND relay_id IN (SELECT relay_id FROM outbox.progress))sql")
                               .empty();
    const RegistryLock lock;
    own_slot().uses_default_exchange = has_used;
}

bool awaits_default_exchange()
{
    static pg::Query<> select("SELECT FROM outbox.default_exchange_users WHERE waits");
    return has_broker() && !select().empty();
}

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

Datum outbox_default_exchange_user(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    PG_RETURN_OID(pg::entry([] {
        const relay::RegistryLock lock;
        return relay::has_broker() ? relay::other_database_that(true) : InvalidOid;
    }));
}
