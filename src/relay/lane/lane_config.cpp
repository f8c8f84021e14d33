#include "relay/lane/lane_config.hpp"

#include "pg/encoding.hpp"
#include "pg/extension.hpp"
#include "pg/guard.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/inheritance.hpp"
#include "relay/broker/server_changes.hpp"
#include "relay/lane/shared_target.hpp"
#include "relay/store/installation.hpp"
#include "worker/registry.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/relay_table.hpp"
#include "transport/tls.hpp"
#include "worker/worker.hpp"

namespace outbox::relay {

namespace settings = pg::settings;

namespace {

// Returns the pull that is awaited, if any.
std::string load_inheritance()
{
    static pg::Query<std::string, std::string> select(std::string("SELECT") + select_inheritance);
    const auto [awaited_pull, version] = select().at(0);
    refresh_inheritance(version);
    return pg::utf8(awaited_pull);
}

} // namespace

ParkingRules parking_rules(const RelayOptions &options)
{
    return {.max_parked = static_cast<std::size_t>(options.max_parked.value_or(settings::max_parked)),
            .max_attempts = options.max_attempts.value_or(settings::max_attempts),
            .unroutable_ttl = std::chrono::seconds(options.unroutable_ttl.value_or(settings::unroutable_ttl)),
            .dead_blocks = options.on_dead.value_or(static_cast<OnDead>(settings::on_dead)) == OnDead::block};
}

void require_extension(const LaneIdentity &identity)
{
    // pg_extension has no catalog cache, but the log's table has, and is dropped with the extension.
    static Oid checked_log = InvalidOid;
    const Oid log = pg::call([] { return pg::table_oid("event"); });
    if (OidIsValid(log) && log == checked_log)
        return;
    if (pg::call([] { return pg::extension_oid(); }) != identity.extension)
        throw Gone("extension outbox_relay was dropped");
    checked_log = log;
}

std::uint32_t config_changes()
{
    return relay_changes() + server_changes();
}

void hear_of_changes()
{
    in_transaction("looking for changes", [] {});
}

LaneConfig load_config(const LaneIdentity &identity, Destination &destination)
{
    LaneConfig config;
    in_transaction("reading the relay's options", [&] {
        require_extension(identity);
        const std::optional<Relay> relay = load_relay(identity.relay_id);
        if (!relay || relay->name != identity.relay_name || !relay->at_home || identity.lane >= relay->lanes)
            throw Gone("relay \"" + identity.relay_name + "\" is no more");
        if (relay->pause)
            throw Dismissed("relay \"" + identity.relay_name + "\" is paused");
        if (relay->has_consumer)
            throw Dismissed("relay \"" + identity.relay_name + "\" has a consumer");
        if (relay->is_dormant)
            throw Dismissed("relay \"" + identity.relay_name + "\" is unused");
        if (relay->wanted_lanes != relay->lanes && !relay->lanes_change)
            throw Dismissed("relay \"" + identity.relay_name + "\" is to have another number of lanes");
        config.awaited_pull = load_inheritance();
        config.lanes = relay->lanes;
        config.limit = relay->lanes_change;
        config.options = parse_options(load_options(identity.relay_id));
        config.options_hash = options_hash(identity.relay_id);
        config.log = load_log_identity();
        config.awaits_exchange = identity.relay_name == default_relay && awaits_default_exchange();
        if (config.options.kind != RelayKind::broker || config.awaits_exchange)
            return;
        config.destination =
            destination.configure(config.options, {config.log.id, pg::utf8(identity.relay_name), identity.lane,
                                                   load_queues_with_dead_letters(identity.relay_id)});
        config.protocol = &destination.protocol();
    });
    if (config.options.kind == RelayKind::webhooks)
        config.webhook_ca_stamp = transport::ca_file_stamp(settings::webhook_ca_file);
    const RelayOptions &options = config.options;
    config.batch = {.events = static_cast<std::size_t>(options.batch_events),
                    .bytes = static_cast<std::size_t>(options.batch_body_size),
                    .linger = std::chrono::milliseconds(options.linger.value_or(batch_linger))};
    config.read_linger = std::chrono::milliseconds(options.body == Body::batch ? 0 : options.linger.value_or(0));
    config.max_rate = static_cast<double>(options.max_rate.value_or(0)) / config.lanes;
    config.batch_size = static_cast<std::size_t>(options.batch_size.value_or(settings::batch_size));
    config.max_in_flight = static_cast<std::size_t>(options.max_in_flight.value_or(settings::max_in_flight));
    config.max_in_flight_bytes = settings::kilobytes(settings::max_in_flight_size);
    config.ordering =
        !config.destination ? Ordering::strict : options.ordering.value_or(static_cast<Ordering>(settings::ordering));
    config.on_unroutable = options.on_unroutable.value_or(static_cast<OnUnroutable>(settings::on_unroutable));
    config.parking = parking_rules(options);
    return config;
}

} // namespace outbox::relay
