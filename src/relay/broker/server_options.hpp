// What CREATE SERVER and CREATE USER MAPPING say of a broker, for the foreign data wrapper outbox_relay. Plain C++.
#pragma once

#include "relay/broker/credentials_text.hpp"
#include "relay/broker/protocols.hpp"
#include "transport/amqp/target.hpp"

#include <map>
#include <vector>

namespace outbox::relay {

struct ServerOptions {
    transport::AmqpUrl url; // user and password are those of a user mapping
    transport::Tls tls;
    const Protocol *protocol = nullptr;
    std::map<std::string, std::string> protocol_options{};
};

// tls: what holds where the server says nothing. Throws OptionError.
ServerOptions parse_server_options(const std::vector<Option> &options, const transport::Tls &tls);

// Throws OptionError, which quotes no value.
Credentials parse_mapping_options(const std::vector<Option> &options);

} // namespace outbox::relay
