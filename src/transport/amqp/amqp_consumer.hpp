// The only consumer of a queue, with manual acknowledgements. Once connected it never waits for the broker. After it
// has thrown Error it is unusable, and the broker redelivers the unacknowledged messages.
#pragma once

#include "base/lost_consumers.hpp"
#include "transport/amqp/amqp_session.hpp"
#include "transport/amqp/dead_letter_watch.hpp"

#include <optional>
#include <span>

namespace outbox::transport {

struct Receipt {
    std::uint64_t tag = 0;
    bool rejected = false; // for the queue's dead-letter exchange
};

// All text is as the producer sent it, in any encoding.
struct Incoming {
    std::uint64_t tag = 0;
    bool redelivered = false;
    std::string routing_key;
    std::string message_id;
    std::string type;
    std::string content_type;
    std::string content_encoding;
    std::uint64_t timestamp = 0;
    std::vector<std::pair<std::string, std::string>> headers; // those with scalar values
    std::uint64_t size = 0;
    std::string body; // only its start if `size` exceeds the target's max_message_size

    bool oversized() const { return body.size() < size; }
};

// The broker may not have noticed yet that the previous connection is broken.
struct LostConsumerRemains : Error {
    using Error::Error;
};

class AmqpConsumer {
  public:
    struct Options {
        std::string queue;
        std::uint16_t prefetch;
        std::chrono::seconds longest_silence; // for so long the caller may be unable to exchange heartbeats
    };

    // Throws Error; of kind `leased` if the queue has another consumer, or may still have a lost one.
    AmqpConsumer(const Target &target, const Endpoint &endpoint, const Options &options, LostConsumers &lost);
    ~AmqpConsumer();
    AmqpConsumer(const AmqpConsumer &) = delete;
    AmqpConsumer &operator=(const AmqpConsumer &) = delete;

    // The next message, if all of it has arrived. Also exchanges heartbeats.
    std::optional<Incoming> receive();
    // Keeps the connection alive while the caller does not receive.
    void send_heartbeat();
    // Settles the oldest messages, in their order.
    void acknowledge(std::span<const Receipt> receipts);
    // `prefetch` messages are unacknowledged, so no other is on its way.
    bool window_full() const { return unacknowledged_ >= prefetch_; }
    // Asks the broker to send no more. Requires window_full(): a quorum queue moves the deliveries that a cancellation
    // overtakes to its end, whereas closing the channel returns them in order.
    void cancel();
    bool cancel_sent() const { return cancel_sent_; }
    // The broker has confirmed that.
    bool cancelled() const { return cancelled_; }
    // Since the last delivery, the broker has reported an empty queue, or has sent nothing for a while. Asks it if
    // necessary, so call this repeatedly, along with receive().
    bool is_drained();
    bool has_partial_message() const { return partial_.tag != 0; }
    // Those that the queue had before this one, which are all taken as lost. nullopt: the broker refuses to count them.
    std::optional<std::uint32_t> earlier_consumers() const { return earlier_consumers_; }
    int socket() const { return amqp_get_sockfd(state()); }

  private:
    amqp_connection_state_t state() const { return connection_.get(); }
    void require_reply() const;
    std::optional<std::uint32_t> count_consumers();
    void require_sole_use(const std::string &vhost);
    void subscribe();
    void note_traffic();
    void ask_for_counts(bool for_drain);
    void watch_queue();
    void on_method(const amqp_method_t &method);
    bool completes_message(const amqp_frame_t &frame);

    Connection connection_;
    std::string queue_;
    std::string subject_; // for error messages
    std::size_t prefetch_;
    std::size_t unacknowledged_ = 0;
    std::size_t max_size_;
    LostConsumers &lost_;
    std::chrono::seconds silence_limit_;
    DeadLetterWatch dead_letters_;
    std::optional<std::uint32_t> earlier_consumers_;
    std::chrono::steady_clock::time_point counts_asked_at_{};
    Incoming partial_;
    std::uint64_t missing_ = 0; // bytes of its body
    bool cancel_sent_ = false;
    bool cancelled_ = false;
    bool awaits_counts_ = false;
    bool asked_for_drain_ = false;
    bool queue_empty_ = false;
    std::optional<std::chrono::steady_clock::time_point> first_asked_at_; // for the depth, since the last delivery
};

} // namespace outbox::transport
