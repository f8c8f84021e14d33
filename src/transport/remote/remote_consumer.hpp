// An inbox's AmqpConsumer, which runs in a sender. Once connected it never waits. After it has thrown Error it is
// unusable, and the broker redelivers the unacknowledged messages.
#pragma once

#include "transport/remote/consumer_protocol.hpp"
#include "transport/remote/sender_link.hpp"

namespace outbox::transport::remote {

class RemoteConsumer {
  public:
    using Sink = std::function<void(Incoming &&)>;

    // It keeps `lost` and the target's `dead_letters` up to date, also when it throws Error.
    RemoteConsumer(SenderConfig config, const ConsumerTarget &target, LostConsumers &lost,
                   const std::function<bool()> &stop_requested);
    // Waits briefly until the broker has the last acknowledgements, and has confirmed the consumer's end.
    ~RemoteConsumer();
    RemoteConsumer(const RemoteConsumer &) = delete;
    RemoteConsumer &operator=(const RemoteConsumer &) = delete;

    // Passes on the messages of one read. Returns whether another call may find more. While nobody calls this, the
    // sender stops reading too, but keeps the connection alive.
    bool receive(const Sink &sink);
    // Settles the oldest messages, in their order.
    void acknowledge(const std::vector<Receipt> &receipts);
    // `prefetch` messages are unacknowledged, so no other is on its way.
    bool window_full() const { return unacknowledged_ >= prefetch_; }
    // Asks the broker to send no more. Requires window_full(): a quorum queue moves the deliveries that a cancellation
    // overtakes to its end, whereas closing the channel returns them in order.
    void cancel();
    bool cancel_sent() const { return cancel_sent_; }
    // See AmqpConsumer for these four.
    bool cancelled() const { return state_.is_cancelled; }
    bool is_drained();
    bool has_partial_message() const { return state_.has_partial_message; }
    std::optional<std::uint32_t> earlier_consumers() const { return state_.earlier_consumers; }
    int socket() const { return link_.channel().socket(); }

  private:
    void send(FrameType type, const auto &...values)
    {
        link_.channel().put(type, values...);
        link_.channel().write();
    }
    void wait() const;

    SenderLink link_;
    LostConsumers &lost_;
    DeadLetterQueues &dead_letters_;
    ConsumerState state_;
    std::size_t prefetch_;
    std::size_t unacknowledged_ = 0;
    bool start_sent_ = false;
    bool cancel_sent_ = false;
    bool drain_sent_ = false;
};

} // namespace outbox::transport::remote
