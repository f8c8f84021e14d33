// What the module of a protocol gets to open a connection, and what it returns. It runs in a sender.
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
    decltype(&open_stream) open{}; // a module cannot link to the program
    std::function<void(const std::string &message, const std::string &hint)> warn{};
    // The text of the user mapping's file or command; null if it has neither. May block for connect_timeout. Throws
    // OptionError.
    std::function<std::string()> read_credentials{};

    // Empty if it is not set.
    std::string option(const std::string &name) const { return options.contains(name) ? options.at(name) : ""; }
};

enum class RunAnswer : std::uint8_t {
    yes,
    no,     // send the first message alone
    asking, // the publisher is not ready() until the broker has answered
};

// The lane has checked the messages, so nobody calls unfit_reason() or suspects(). Nor close(): the sender is killed.
class ModulePublisher : public Publisher {
  public:
    // Whether publish_run() may be called now, with a run that begins with this message. Requires has_runs().
    virtual RunAnswer prepare_run(const Message & /*first*/) { return RunAnswer::no; }
};

// The module's entry function. It may block for connect_timeout. Throws Error.
using PublisherFactory = ModulePublisher *(*)(const ModuleTarget &target);

} // namespace outbox::transport
