// What a lane needs from a connection, whatever its protocol.
#pragma once

#include "transport/message.hpp"
#include "transport/queue_depth.hpp"

#include <chrono>
#include <cstdint>
#include <functional>
#include <span>
#include <stdexcept>
#include <string>
#include <vector>

namespace outbox::transport {

using Clock = std::chrono::steady_clock;

// Chosen by the caller for each message and handed back with its outcome.
using Token = std::uint64_t;

struct Outcome {
    enum class Kind : std::uint8_t {
        confirmed,
        refused,     // no room for it now
        failed,      // its handler raised an error, which says nothing about other messages
        unroutable,  // nobody receives its route
        denied,      // the user may not write to its route
        unfit,       // it will never be accepted
        interrupted, // it was not sent: its run has ended before it, or its lane is stopping
    };
    Kind kind;
    Token token;
    std::string error{};
    const char *hint = "";    // valid during the call of the sink
    std::size_t messages = 1; // of a run: the outcome is that of its next so many
};

// Consecutive messages of one ordering key and one route.
using Run = std::span<const Message *const>;

struct Status {
    enum class Flow : std::uint8_t { open, blocked, queue_full };
    Flow flow = Flow::open;
    std::string detail; // why the flow is stopped, or else a warning
    bool holds_lease = false;
    std::vector<QueueDepth> depths;
    std::string risk{}; // the settings with which the broker can lose what it has confirmed
};

// Never blocks, except in close(), and to refresh credentials while no request is open. Each token gets one outcome, in
// any order. After throwing Error the publisher is unusable, and unanswered messages may have been delivered.
class Publisher {
  public:
    using Sink = std::function<void(const Outcome &)>;
    virtual ~Publisher() = default;

    // Why the message can never be sent; empty if it can.
    virtual std::string unfit_reason(const Message & /*message*/) const { return {}; }
    // Whether the message may break the connection, and so must be the only one in flight. in_doubt: the previous
    // connection ended without answering it.
    virtual bool suspects(const Message & /*message*/, bool /*in_doubt*/) const { return false; }
    // Whether a message that is unroutable or denied shows that all messages of its route would be.
    virtual bool fails_by_route(const std::string & /*route*/) const { return true; }

    virtual bool ready() = 0;
    // Requires ready(). The message must stay valid until its outcome, or until the publisher is destroyed.
    virtual void publish(const Message &message, Token token) = 0;
    // Only a protocol in which a failed message also stops those behind it can send runs.
    virtual bool has_runs() const { return false; }
    // No message is delivered unless all before it are. The outcomes come in order, and share the token: any number
    // that confirm messages, and then one that interrupts all the rest, if there is a rest.
    virtual void publish_run(Run /*run*/, Token /*token*/) { throw std::logic_error("this protocol has no runs"); }
    // The lane is about to stop. Messages that have not been sent yet may then be reported as interrupted.
    virtual void withdraw_unsent() {}
    // Ends a burst of publish() calls.
    virtual void flush() = 0;
    // Does pending I/O and reports outcomes. Call it when the socket is ready, and at least once a second.
    virtual void advance(const Sink &sink) = 0;
    virtual void close(std::chrono::milliseconds /*limit*/) noexcept {}

    virtual int socket() const = 0; // fixed for the publisher's life
    virtual bool wants_write() const = 0;
    virtual const Status &status() const = 0;
};

} // namespace outbox::transport
