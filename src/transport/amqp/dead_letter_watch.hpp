// Counts the messages in QUEUE.dlq for some queues, by passive declarations. It never waits.
//
// Delivery must not depend on it. So it has a channel of its own, where an answer can hang without delaying others.
// That channel is open only during a request, because a broker may limit a user's channels. RabbitMQ logs an error
// for a queue that is missing or forbidden, so the delay after a refusal doubles from a minute to about an hour.
#pragma once

#include "base/dead_letter_queues.hpp"
#include "transport/amqp/frame_stream.hpp"

#include <set>
#include <vector>

namespace outbox::transport {

class DeadLetterWatch {
  public:
    using Time = std::chrono::steady_clock::time_point;
    static constexpr amqp_channel_t channel = 3;

    // Without `known`, it does nothing. That has room for only a few queues, and gets those with messages first.
    DeadLetterWatch(FrameStream &stream, const std::set<std::string> &queues, DeadLetterQueues *known);

    // Sends what is due.
    void ask(Time now);
    // Must see every frame. True: the frame concerns nobody else.
    bool take(const AmqpFrame &frame);

  private:
    enum class Step : std::uint8_t { closed, opening, open, asked, answered, refused, closing };
    struct Watched {
        std::string name;
        DeadLetterQueue state;
    };

    void take_answer(const amqp_method_t &method, Time now);
    void share_and_choose_next();

    FrameStream &stream_;
    DeadLetterQueues *known_;
    std::vector<Watched> watched_;
    std::size_t current_ = 0;
    Step step_ = Step::closed;
};

} // namespace outbox::transport
