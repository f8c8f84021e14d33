// What CREATE SERVER and CREATE USER MAPPING say of a broker, for the foreign data wrapper outbox_relay. Plain C++.
#pragma once

#include "relay/broker/credentials_text.hpp"
#include "relay/broker/protocols.hpp"
#include "transport/amqp/target.hpp"

#include <vector>

namespace outbox::relay {

struct ServerOptions {
    transport::AmqpUrl url; // user and password are those of a user mapping
    transport::Tls tls;
    const Protocol *protocol = nullptr;
    ProtocolOptions protocol_options{};
    CredentialsSource credentials{};
};

// A session token, a file and a command are only for AWS keys.
struct MappingOptions : Credentials {
    std::string session_token;
    CredentialsSource source;
};

// tls: what holds where the server says nothing. Throws OptionError.
ServerOptions parse_server_options(const std::vector<Option> &options, const transport::Tls &tls);

// Throws OptionError, which quotes no value.
MappingOptions parse_mapping_options(const std::vector<Option> &options);

} // namespace outbox::relay
