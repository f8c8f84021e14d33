// Where a relay publishes: the broker of the foreign server that its options name, or else of outbox_relay.amqp_url.
#pragma once

#include "relay/broker/credentials.hpp"
#include "relay/broker/protocols.hpp"
#include "transport/amqp/target.hpp"

#include <optional>

namespace outbox::relay {

struct RelayBroker {
    transport::Target target; // without a lease
    CredentialsSource credentials;
    const Protocol *protocol = &protocol_named("amqp");
    ProtocolOptions protocol_options;
    std::int64_t ca_stamp = 0; // transport::ca_file_stamp()
    bool operator==(const RelayBroker &) const = default;
};

// As options, settings, servers and user mappings are now; nullopt: no broker is set. Inside a transaction. Throws
// OptionError, transport::UrlError, pg::Error.
std::optional<RelayBroker> load_broker(const RelayOptions &options);

} // namespace outbox::relay
