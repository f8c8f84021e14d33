// The values of the server option "protocol". AMQP is built in, and each other is the module of its name. What a
// protocol cannot send is refused when the relay is configured, as far as its options show that. Plain C++.
#pragma once

#include "relay/message/options.hpp"
#include "transport/endpoint.hpp"

#include <map>
#include <span>

namespace outbox::relay {

using ProtocolOptions = std::map<std::string, std::string>;

struct ProtocolOption {
    std::string_view name;
    std::string (*parse)(const Option &); // returns the value in the module's spelling, or throws OptionError
};

struct Protocol {
    std::string_view name;
    std::uint16_t port;
    std::uint16_t tls_port;
    bool uses_aws_keys = false; // its user mapping may have a session token, or name a file or command
    std::span<const ProtocolOption> server_options;
    const char *unroutable; // these two: for unroutable_advice()
    const char *cure;
    void (*check)(const RelayOptions &) = nullptr; // throws OptionError for what it cannot send; null: no limits
    // For a module: why a message with this routing key can never be sent; empty if it can.
    std::string (*route_problem)(std::string_view routing_key) = nullptr;
    // For a service whose own options replace "host", "port" and the TLS options. It may complete them.
    transport::Endpoint (*locate)(ProtocolOptions &) = nullptr;

    bool is_amqp() const { return name == "amqp"; }
};

// For a lane's detail and for outbox.health(). `routes` is one routing key, or a short list.
std::string unroutable_advice(const Protocol &protocol, bool has_exchange, const std::string &routes);

// All throw OptionError.
const Protocol &protocol_named(const std::string &name);
void check_messages(const Protocol &protocol, const RelayOptions &options);
void check_relay_option(const Protocol &protocol, const std::string &key);
void require_amqp(const Protocol &protocol, const std::string &feature);

} // namespace outbox::relay
