#include "transport/amqp/queue_watch.hpp"

#include "transport/amqp/amqp_session.hpp"

namespace outbox::transport {
namespace {

using namespace std::chrono_literals;

constexpr auto round_interval = 1s;

} // namespace

QueueWatch::QueueWatch(const std::vector<std::string> &queues, std::string lease) : lease_(std::move(lease))
{
    for (const std::string &queue : queues)
        depths_.push_back({.queue = queue, .messages = {}, .problem = {}});
}

void QueueWatch::ask(FrameStream &stream, Clock::time_point now)
{
    if (depths_.empty() && lease_.empty())
        return;
    if (channel_ == Channel::refused)
        stream.add_method(channel, AMQP_CHANNEL_CLOSE_OK_METHOD, amqp_channel_close_ok_t{});
    if (channel_ == Channel::refused || channel_ == Channel::closed) {
        stream.add_method(channel, AMQP_CHANNEL_OPEN_METHOD, amqp_channel_open_t{});
        channel_ = Channel::opening;
    }
    if (channel_ == Channel::open && now >= round_at_) {
        const std::string &queue = at_lease() ? lease_ : depths_[next_].queue;
        stream.add_method(channel, AMQP_QUEUE_DECLARE_METHOD,
                          amqp_queue_declare_t{.queue = as_bytes(queue), .passive = 1});
        channel_ = Channel::asked;
    }
}

void QueueWatch::take(const amqp_method_t &method, Clock::time_point now)
{
    // Without a question, there may be no queue that an answer is about.
    if (channel_ != Channel::opening && channel_ != Channel::asked)
        throw BadFrame("an answer that was not expected");
    switch (method.id) {
    case AMQP_CHANNEL_OPEN_OK_METHOD:
        channel_ = Channel::open;
        return;
    case AMQP_QUEUE_DECLARE_OK_METHOD:
        if (!at_lease()) {
            QueueDepth &asked = depths_[next_];
            asked.messages = static_cast<const amqp_queue_declare_ok_t *>(method.decoded)->message_count;
            asked.seen_at = now;
            asked.problem.clear();
        }
        channel_ = Channel::open;
        break;
    case AMQP_CHANNEL_CLOSE_METHOD: {
        const auto &close = *static_cast<const amqp_channel_close_t *>(method.decoded);
        const std::string problem = broker_text(close.reply_code, close.reply_text);
        if (at_lease())
            throw Error(Error::Kind::lost, "the broker has taken this connection's lease away: " + problem);
        depths_[next_].messages.reset();
        depths_[next_].problem = problem;
        channel_ = Channel::refused;
        break;
    }
    default:
        throw Error(Error::Kind::lost,
                    "broker sent a method that was not expected: " + std::string(amqp_method_name(method.id)));
    }
    finish_turn(now);
}

void QueueWatch::finish_turn(Clock::time_point now)
{
    if (++next_ < depths_.size() + (lease_.empty() ? 0 : 1))
        return;
    next_ = 0;
    round_at_ = now + round_interval;
}

} // namespace outbox::transport
