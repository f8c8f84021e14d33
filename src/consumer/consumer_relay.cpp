#include "consumer/consumer_relay.hpp"

#include "log/as_owner.hpp"
#include "pg/extension.hpp"
#include "pg/nested_settings.hpp"
#include "pg/subtransaction.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/inheritance.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/relay_table.hpp"

extern "C" {
#include "utils/acl.h"
}

namespace outbox::consumer {

namespace {

// Server regime. The tables may have been empty when they were last analyzed.
void pin_settings()
{
    pg::set_nested({{"plan_cache_mode", "force_generic_plan"},
                    {"enable_seqscan", "off"},
                    {"enable_sort", "off"},
                    {"jit", "off"},
                    {"array_nulls", "on"}});
}

std::shared_ptr<const relay::RelayOptions> parsed_options(const std::string &name, const std::string &json)
{
    static std::map<std::string, std::pair<std::string, std::shared_ptr<const relay::RelayOptions>>> by_name;
    constexpr std::size_t most_names = 1000; // relays may come and go for as long as a session lasts
    if (by_name.size() >= most_names && !by_name.contains(name))
        by_name.clear();
    auto &[known_json, options] = by_name[name];
    if (json != known_json) {
        options = std::make_shared<relay::RelayOptions>(relay::parse_options(pg::options_of_json(json)));
        known_json = json;
    }
    return options;
}

Oid consumer_role(const ConsumerRelay &relay)
{
    const std::string role = relay::in_database(relay.options->consumer);
    return pg::call([&] { return get_role_oid(role.c_str(), true); });
}

void require_membership(const ConsumerRelay &relay)
{
    if (may_receive(relay))
        return;
    const std::string role = relay::in_database(relay.options->consumer);
    const Oid role_id = consumer_role(relay);
    throw pg::Error("permission denied to receive from relay \"" + relay.name + "\"", ERRCODE_INSUFFICIENT_PRIVILEGE,
                    OidIsValid(role_id) ? "Only members of role \"" + role + "\" can receive its events."
                                        : "Its option \"consumer\" names role \"" + role +
                                              "\", which does not exist. Change it with outbox.alter_relay().");
}

} // namespace

bool may_receive(const ConsumerRelay &relay)
{
    const Oid role_id = consumer_role(relay);
    return pg::call([&] { return superuser() || (OidIsValid(role_id) && has_privs_of_role(GetUserId(), role_id)); });
}

void become_owner()
{
    pg::call([] {
        log::become_log_owner();
        pin_settings();
    });
}

void write_as_owner(const std::function<void()> &body)
{
    log::as_owner([&] {
        pg::call([] { pin_settings(); });
        body();
    });
}

std::optional<RelayState> load_state(const std::string &name)
{
    static pg::Query<int, std::string, int, pg::Value, bool, std::string, pg::Value, bool, std::string, std::string>
        select(std::string(R"sql(
        SELECT relay_id, options, lanes::integer, lanes_change,
               (SELECT s.paused OR s.restored FROM outbox.destination_state AS s
                 WHERE s.kind = 'relay' AND s.id = r.relay_id) IS NOT FALSE,
               pg_current_snapshot(), pg_current_xact_id_if_assigned(),
               EXISTS (SELECT FROM outbox.parked AS p WHERE p.relay_id = r.relay_id),)sql") +
               relay::select_inheritance + " FROM outbox.relay AS r WHERE name = $1 AND options ? 'consumer'");
    const auto rows = select({name});
    if (rows.empty())
        return std::nullopt;
    const auto &[relay_id, options, lanes, lanes_change, is_paused, snapshot, own_xid, has_parked_rows, awaited_pull,
                 inheritance] = rows.front();
    relay::refresh_inheritance(inheritance);
    RelayState state{
        {relay_id, name, parsed_options(name, options), lanes, std::nullopt, is_paused, !awaited_pull.empty()},
        log::Snapshot::parse(snapshot),
        has_parked_rows};
    state.relay.extension = pg::call([] { return pg::extension_oid(); });
    if (lanes_change)
        state.relay.lanes_change = log::Snapshot::parse(*lanes_change);
    if (own_xid)
        state.snapshot.hide(std::stoull(*own_xid));
    return state;
}

ConsumerRelay open_relay(const std::string &name)
{
    ConsumerRelay relay;
    pg::then_roll_back([&] {
        become_owner();
        if (std::optional<RelayState> state = load_state(name)) {
            relay = std::move(state->relay);
            return;
        }
        relay::find_relay(name);
        throw pg::Error("relay \"" + name + "\" has no consumer", ERRCODE_WRONG_OBJECT_TYPE,
                        R"(Create a relay with the option "consumer", such as {"consumer": "app"}.)");
    });
    require_membership(relay);
    return relay;
}

} // namespace outbox::consumer
