// outbox.discard_dead() keeps all lanes off the relay's parked events, so it waits for every open batch of a consumer
// or handler. The keeper cannot wait that long, and need not: a lane never sends a dead event. Only a user can revive
// one, and the lock on the relay's row excludes that.
#include "retention/dead_events.hpp"

#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/tally_table.hpp"
#include "worker/commit_actions.hpp"

namespace outbox::retention {

namespace {

void expire_of_relay(int relay_id, const std::string &name, int seconds)
{
    const std::string remove = R"sql(
        DELETE FROM outbox.parked AS p
         WHERE relay_id = $1 AND state = 'dead' AND since < now() - $2 * interval '1 second' AND NOT )sql" OUTBOX_AWAITED;
    const std::string tally = OUTBOX_TALLY("gone");
    const std::string both =
        "WITH gone AS (" + remove + " RETURNING id, event_type), tally AS (" + tally + ") SELECT id FROM gone";
    std::vector<std::int64_t> ids;
    for (const auto &[id] : pg::select<std::int64_t>(both, {relay_id, seconds}))
        ids.push_back(id);
    if (ids.empty())
        return;
    relay::record_discarded(relay_id, ids);
    pg::change("UPDATE outbox.relay SET discarded = discarded + $2 WHERE relay_id = $1",
               {relay_id, static_cast<std::int64_t>(ids.size())});
    relay::announce_relay_change_at_commit(); // they may have blocked their keys
    pg::call([&] {
        ereport(LOG,
                errmsg("outbox_relay: %zu events of relay \"%s\" were discarded by %s", ids.size(), name.c_str(),
                       GetUserNameFromId(GetSessionUserId(), false)),
                errdetail("older than outbox_relay.dead_retention"));
    });
}

} // namespace

void expire_dead_events(int seconds)
{
    static pg::Query<int, std::string> lock_relays(R"sql(
        SELECT relay_id, name FROM outbox.relay AS r
         WHERE EXISTS (SELECT FROM outbox.parked
                        WHERE relay_id = r.relay_id AND state = 'dead' AND since < now() - $1 * interval '1 second')
           FOR NO KEY UPDATE SKIP LOCKED)sql");
    for (const auto &[relay_id, name] : lock_relays({seconds}))
        expire_of_relay(relay_id, name, seconds);
}

} // namespace outbox::retention
