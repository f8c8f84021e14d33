// Counts the messages in QUEUE.dlq for some queues, by passive declarations. It never waits.
//
// Delivery must not depend on it. So it has a channel of its own, where an answer can hang without delaying others.
// That channel is open only during a request, because a broker may limit a user's channels. RabbitMQ logs an error
// for a queue that is missing or forbidden, so the delay after a refusal doubles from a minute to about an hour.
#pragma once

#include "base/dead_letter_queues.hpp"
#include "transport/amqp/rabbitmq_c.hpp"

#include <functional>
#include <set>
#include <vector>

namespace outbox::transport {

class DeadLetterWatch {
  public:
    using Time = std::chrono::steady_clock::time_point;
    // Sends a method on `channel`, whose strings have `text` bytes. False: the socket does not take it now.
    using Send = std::function<bool(amqp_method_number_t id, void *fields, std::size_t text)>;
    static constexpr amqp_channel_t channel = 3;

    // Without `known`, it does nothing. That has room for only a few queues, and gets those with messages first.
    DeadLetterWatch(amqp_connection_state_t connection, const std::set<std::string> &queues, DeadLetterQueues *known,
                    Send send);

    // Sends what is due.
    void ask(Time now);
    // Must see every frame. True: the frame concerns nobody else.
    bool take(const amqp_frame_t &frame);

  private:
    enum class Step : std::uint8_t { closed, opening, open, asked, answered, refused, closing };
    struct Watched {
        std::string name;
        DeadLetterQueue state;
    };

    void take_answer(const amqp_method_t &method, Time now);
    void share_and_choose_next();

    Send send_;
    DeadLetterQueues *known_;
    std::vector<Watched> watched_;
    std::size_t current_ = 0;
    Step step_ = Step::closed;
};

} // namespace outbox::transport
