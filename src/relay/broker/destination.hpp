// Where a lane publishes. It outlives connections, and remembers what their failures have shown.
#pragma once

#include "base/dead_letter_queues.hpp"
#include "relay/broker/protocols.hpp"
#include "transport/publisher.hpp"

#include <exception>
#include <memory>
#include <optional>
#include <string>

namespace outbox::relay {

// What to do after a failed connection.
struct Retry {
    std::string problem;
    std::string hint{};
    std::optional<std::chrono::milliseconds> delay{}; // nullopt: the lane's backoff
    bool awaits_lease = false;
    // The lease has been held by another connection for longer than the broker keeps a dead one.
    bool has_rival = false;
    bool lacks_transform = false;
    bool sender_failed = false;
    bool expected = false; // not worth a warning
};

class Destination {
  public:
    // Who publishes, in UTF-8.
    struct Sender {
        std::string log_id;
        std::string relay;
        int lane;
        std::vector<std::string> declared_queues; // those with dead letters
    };
    using Warn = std::function<void(const std::string &message, const std::string &hint)>;
    using LeaseAge = std::optional<transport::Clock::duration>; // since this lane last held the lease

    virtual ~Destination() = default;

    // Reads the connection parameters, inside a transaction. Returns a version that changes when they do; nullopt if
    // none are set. Throws OptionError, pg::Error.
    virtual std::optional<unsigned> configure(const RelayOptions &options, const Sender &sender) = 0;
    virtual const Protocol &protocol() const = 0;
    // The host and port of the next connection.
    virtual std::string peer() const = 0;
    // Fetches credentials for the next connection, and returns its address without secrets. Throws OptionError.
    virtual std::string prepare() = 0;
    // The publisher may keep a copy of `warn`. Throws transport::Error, OptionError.
    virtual std::unique_ptr<transport::Publisher> connect(const Warn &warn) = 0;

    // Called when a connection has proved useful.
    virtual void succeeded() = 0;
    // Called with whatever ended or prevented a connection. Does not call PostgreSQL.
    virtual Retry failed(const std::exception &error, LeaseAge lease_age) = 0;
};

std::unique_ptr<Destination> make_destination(DeadLetterQueues &dead_letters);

} // namespace outbox::relay
