// What the module of a protocol gets to open a connection.
#pragma once

#include "transport/byte_stream.hpp"
#include "transport/publisher.hpp"

#include <map>

namespace outbox::transport {

struct ModuleTarget {
    Endpoint endpoint;               // the one whose turn it is
    std::vector<Endpoint> endpoints; // all, for a library that chooses
    std::optional<Tls> tls;
    std::string user; // empty: no login
    std::string password;
    std::map<std::string, std::string> options; // those of the protocol (relay/broker/protocols.cpp)
    std::chrono::milliseconds connect_timeout;
    std::chrono::milliseconds confirm_timeout;
    std::chrono::seconds heartbeat;
    std::size_t max_message_size;
    decltype(&open_stream) open; // a module cannot link to the main library
    bool (*stop_requested)();    // a long wait asks at least once a second
    std::function<void(const std::string &message, const std::string &hint)> warn{};
    // The text of the user mapping's file or command; null if it has neither. May block for connect_timeout. Throws
    // OptionError.
    std::function<std::string()> read_credentials{};

    // Empty if it is not set.
    std::string option(const std::string &name) const { return options.contains(name) ? options.at(name) : ""; }

    std::string size_problem(const Message &message) const
    {
        return message.body.size() <= max_message_size ? ""
                                                       : "its body of " + std::to_string(message.body.size()) +
                                                             " bytes exceeds outbox_relay.max_message_size";
    }
};

// The module's entry function. It may block for connect_timeout. Throws Error.
using PublisherFactory = Publisher *(*)(const ModuleTarget &target);

} // namespace outbox::transport
