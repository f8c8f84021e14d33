// One AMQP 0-9-1 connection with one channel in confirm mode. Nothing in here waits for the
// broker once it is connected: reading takes what has arrived, sending stops where the socket's buffer is full.
//
// Life: constructed = connected; any Error thrown = the connection is useless, destroy the publisher.
#pragma once

#include "transport/error.hpp"
#include "transport/amqp/lease.hpp"
#include "transport/publisher.hpp"
#include "transport/amqp/target.hpp"

#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>

namespace outbox::transport {

// How the broker answered one message.
struct AmqpOutcome {
    enum class Kind {
        confirmed, // basic.ack with no basic.return before it
        returned,  // basic.return (no route), then basic.ack; or the user may not write to the topic, and Error follows
        refused,   // basic.nack
        unfit,     // the broker closed the channel over it; Error follows
    };
    Kind kind;
    Token token;
    std::uint16_t reply_code = 0; // of basic.return or channel.close
    std::string reply_text;
    const Message *message;
};

class AmqpPublisher {
  public:
    // Connects to one of the target's endpoints, logs in, opens the channel, takes the lease, checks or declares the
    // exchange, selects confirms. Throws Error (never with the password in its text) after connect_timeout at the
    // latest.
    AmqpPublisher(const Target &target, const Endpoint &endpoint);
    ~AmqpPublisher(); // closes the socket without a word; see close()
    AmqpPublisher(const AmqpPublisher &) = delete;
    AmqpPublisher &operator=(const AmqpPublisher &) = delete;

    int socket() const;
    Lease lease() const;
    bool exchange_unchecked() const;
    // The reason why the broker can never take this message (too large for its frames or limits, a routing
    // key or type over 255 bytes, ...); empty: it can. Checked before the first frame is sent.
    std::string unfit_reason(const Message &message) const;

    // True when publish() may be called: no message is half sent, the socket takes more, the broker does not block.
    bool ready();
    // Sends the message, or its beginning: the rest goes with later calls of advance(). The message must stay
    // where it is, unchanged, until its outcome. Requires ready() and an empty unfit_reason(). Throws Error.
    void publish(const Message &message, Token token);
    // Reads all that has arrived and sends what is half sent. Calls sink for each outcome. Throws Error.
    void advance(const std::function<void(const AmqpOutcome &)> &sink);
    // Ends a burst of publish() calls: what was held back to fill packets goes out. Never waits.
    void flush();

    bool wants_write() const; // wait for the socket to be writable, too
    bool blocked() const;     // connection.blocked is in force
    const std::string &blocked_reason() const;
    std::size_t in_flight() const;
    // For how long the broker has owed the answer to the oldest message in flight, and to no earlier one: a slow broker
    // is not a silent one. Time for which the connection was blocked does not count. Zero when nothing is in flight.
    Clock::duration oldest_owed_for() const;

    // Of the target's watched queues, in their order.
    const std::vector<QueueDepth> &queue_depths() const;

    // Says goodbye to the broker; waits at most `limit`. Never throws.
    void close(std::chrono::milliseconds limit) noexcept;

  private:
    struct Impl;
    std::unique_ptr<Impl> impl_;
};

} // namespace outbox::transport
