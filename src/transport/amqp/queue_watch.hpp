// How many messages some queues of the broker hold, as it says itself.
//
// They are asked about one by one, by a passive queue.declare, on a channel of their own: a queue that is missing makes
// the broker close that channel, and not the one that publishes. Nothing in here waits for an answer.
#pragma once

#include "transport/amqp/frame_stream.hpp"
#include "transport/queue_depth.hpp"
#include "transport/amqp/rabbitmq_c.hpp"

#include <chrono>
#include <cstddef>
#include <string>
#include <vector>

namespace outbox::transport {

class QueueWatch {
  public:
    using Clock = std::chrono::steady_clock;
    static constexpr amqp_channel_t channel = 2;

    // lease: the queue that this connection holds, which must stay there; empty: none.
    QueueWatch(const std::vector<std::string> &queues, std::string lease);

    // Sends the next question, if one is due. Each queue's turn comes once a second.
    void ask(FrameStream &stream, Clock::time_point now);
    // What came on the channel. Throws Error, also if the lease is lost.
    void take(const amqp_method_t &method, Clock::time_point now);

    const std::vector<QueueDepth> &depths() const { return depths_; }
    bool is_opening() const { return channel_ == Channel::opening; }

  private:
    enum class Channel { closed, opening, open, asked, refused };

    bool at_lease() const { return next_ == depths_.size(); }
    void finish_turn(Clock::time_point now);

    std::vector<QueueDepth> depths_;
    std::string lease_;
    Channel channel_ = Channel::closed;
    std::size_t next_ = 0; // the one to be asked about, or the one that was: of depths_, and behind them the lease
    Clock::time_point round_at_{};
};

} // namespace outbox::transport
