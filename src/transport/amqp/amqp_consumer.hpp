// The only consumer of a queue, with manual acknowledgements. It runs in a sender (sender/serve_consumer.cpp). Once
// connected it never waits for the broker. After it has thrown Error it is unusable, and the broker redelivers the
// unacknowledged messages.
#pragma once

#include "base/lost_consumers.hpp"
#include "transport/amqp/amqp_session.hpp"
#include "transport/amqp/dead_letter_watch.hpp"
#include "transport/incoming.hpp"

#include <optional>
#include <span>

namespace outbox::transport {

class AmqpConsumer {
  public:
    // Throws Error; of kind `leased` if the queue has another consumer, and `lingering` if it may still have a lost
    // one.
    AmqpConsumer(const Target &target, const Endpoint &endpoint, const std::string &queue, std::uint16_t prefetch,
                 LostConsumers &lost);
    ~AmqpConsumer();
    AmqpConsumer(const AmqpConsumer &) = delete;
    AmqpConsumer &operator=(const AmqpConsumer &) = delete;

    // The next message, if all of it has arrived. Also exchanges heartbeats.
    std::optional<Incoming> receive();
    // Keeps the connection alive while the caller does not receive.
    void keep_alive();
    // Settles the oldest messages, in their order.
    void acknowledge(std::span<const Receipt> receipts);
    // Asks the broker to send no more.
    void cancel();
    // The broker has confirmed that.
    bool cancelled() const { return cancelled_; }
    // Since the last delivery, the broker has reported an empty queue, or has sent nothing for a while. Asks it if
    // necessary, so call this repeatedly, along with receive().
    bool is_drained();
    bool has_partial_message() const { return partial_.tag != 0; }
    // Those that the queue had before this one, which are all taken as lost. nullopt: the broker refuses to count them.
    std::optional<std::uint32_t> earlier_consumers() const { return earlier_consumers_; }
    FrameStream &stream() const { return *stream_; }

  private:
    std::optional<std::uint32_t> count_consumers();
    void require_sole_use(const std::string &vhost);
    void subscribe();
    void note_traffic();
    void ask_for_counts(bool for_drain);
    void watch_queue();
    void on_method(const amqp_method_t &method);
    bool completes_message(const AmqpFrame &frame);
    void on_header(std::string_view frame);

    std::unique_ptr<FrameStream> stream_;
    FrameStream::Time deadline_; // of the requests that subscribe
    std::string queue_;
    std::string subject_; // for error messages
    std::size_t max_size_;
    LostConsumers &lost_;
    std::chrono::seconds silence_limit_;
    DeadLetterWatch dead_letters_;
    std::optional<std::uint32_t> earlier_consumers_;
    std::chrono::steady_clock::time_point counts_asked_at_{};
    Incoming partial_;
    std::optional<std::uint64_t> missing_; // bytes of its body, once its header has come
    bool cancel_sent_ = false;
    bool cancelled_ = false;
    bool awaits_counts_ = false;
    bool asked_for_drain_ = false;
    bool queue_empty_ = false;
    std::optional<std::chrono::steady_clock::time_point> first_asked_at_; // for the depth, since the last delivery
};

} // namespace outbox::transport
