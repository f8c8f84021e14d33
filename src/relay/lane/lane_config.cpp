#include "relay/lane/lane_config.hpp"

#include "pg/encoding.hpp"
#include "pg/extension.hpp"
#include "pg/guard.hpp"
#include "pg/settings.hpp"
#include "destination/foreign_server.hpp"
#include "relay/store/installation.hpp"
#include "worker/registry.hpp"
#include "destination/relay_broker.hpp"
#include "relay/store/relay_table.hpp"
#include "worker/worker.hpp"

namespace outbox::relay {

namespace settings = pg::settings;

namespace {

ParkingRules parking_rules(const RelayOptions &options)
{
    return {.max_parked = static_cast<std::size_t>(options.max_parked.value_or(settings::max_parked)),
            .max_attempts = options.max_attempts.value_or(settings::max_attempts),
            .unroutable_ttl = std::chrono::seconds(options.unroutable_ttl.value_or(settings::unroutable_ttl)),
            .dead_blocks = options.on_dead.value_or(static_cast<OnDead>(settings::on_dead)) == OnDead::block};
}

// The same in a physical copy of the server, and in no other database. Inside a transaction: names travel in UTF-8.
std::string lease_name(const LaneIdentity &identity, const LogIdentity &log)
{
    return "outbox_relay.lease." + log.id + "." + pg::utf8(identity.relay_name) + "." + std::to_string(identity.lane);
}

} // namespace

void require_extension(const LaneIdentity &identity)
{
    if (pg::call([] { return pg::extension_oid(); }) != identity.extension)
        throw Gone("extension outbox_relay was dropped");
}

std::uint32_t config_changes()
{
    return relay_changes() + server_changes();
}

void hear_of_changes()
{
    in_transaction("looking for changes", [] {});
}

LaneConfig load_config(const LaneIdentity &identity)
{
    LaneConfig config;
    in_transaction("reading the relay's options", [&] {
        require_extension(identity);
        const std::optional<Relay> relay = load_relay(identity.relay_id);
        if (!relay || !relay->at_home || identity.lane >= relay->lanes)
            throw Gone("relay \"" + identity.relay_name + "\" is no more");
        if (relay->pause)
            throw Dismissed("relay \"" + identity.relay_name + "\" is paused");
        if (relay->wanted_lanes != relay->lanes && !relay->lanes_change)
            throw Dismissed("relay \"" + identity.relay_name + "\" is to have another number of lanes");
        config.lanes = relay->lanes;
        config.limit = relay->lanes_change;
        config.options = parse_options(load_options(identity.relay_id));
        config.log = load_log_identity();
        if (std::optional<RelayBroker> broker = load_broker(config.options)) {
            config.has_broker = true;
            config.target = std::move(broker->target);
            config.credentials = std::move(broker->credentials);
        }
        config.target.connection_name =
            "outbox_relay " + pg::utf8(identity.relay_name) + "/" + std::to_string(identity.lane);
        if (config.options.lease)
            config.target.lease = lease_name(identity, config.log);
    });
    config.target.watched_queues = config.options.watch_queues;
    const RelayOptions &options = config.options;
    config.batch = {.events = static_cast<std::size_t>(options.batch_events),
                    .bytes = static_cast<std::size_t>(options.batch_body_size),
                    .linger = std::chrono::milliseconds(options.linger)};
    config.max_rate = static_cast<double>(options.max_rate.value_or(0)) / config.lanes;
    const int max_depth = options.max_depth.value_or(0);
    config.depths = {.max = static_cast<std::uint32_t>(max_depth),
                     .resume = static_cast<std::uint32_t>(options.resume_depth.value_or(max_depth / 2))};
    config.batch_size = options.batch_size.value_or(settings::batch_size);
    config.max_in_flight = static_cast<std::size_t>(options.max_in_flight.value_or(settings::max_in_flight));
    config.max_in_flight_bytes = settings::kilobytes(settings::max_in_flight_size);
    config.confirm_timeout = std::chrono::milliseconds(options.confirm_timeout.value_or(settings::confirm_timeout));
    config.ordering = options.ordering.value_or(static_cast<Ordering>(settings::ordering));
    config.on_unroutable = options.on_unroutable.value_or(static_cast<OnUnroutable>(settings::on_unroutable));
    config.parking = parking_rules(options);
    return config;
}

} // namespace outbox::relay
