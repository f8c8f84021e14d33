#include "transport/amqp/dead_letter_watch.hpp"

#include <algorithm>

namespace outbox::transport {

namespace {

constexpr std::chrono::milliseconds dead_letter_interval{5000};
constexpr std::chrono::milliseconds time_per_queue{50}; // so many queues lengthen the interval
constexpr std::chrono::minutes first_refusal_delay{1};
constexpr std::uint32_t most_doublings = 6;
constexpr std::chrono::hours channel_limit_delay{24};
constexpr std::size_t longest_queue_name = 255;

} // namespace

DeadLetterWatch::DeadLetterWatch(FrameStream &stream, const std::set<std::string> &queues, DeadLetterQueues *known)
    : stream_(stream), known_(known)
{
    const int channel_max = stream.tuning().channel_max;
    if (known == nullptr || (channel_max != 0 && channel_max < channel))
        return;
    // Only the delay of a channel limit is this long. It also holds for the queues that have found no room.
    Time earliest = std::ranges::min(*known, {}, &DeadLetterQueue::ask_at).ask_at;
    if (earliest < std::chrono::steady_clock::now() + first_refusal_delay * (1U << most_doublings))
        earliest = {};
    for (const std::string &queue : queues) {
        const std::string name = queue + ".dlq";
        const std::size_t key = DeadLetterQueue::key_of(name);
        const auto *found = std::ranges::find(*known, key, &DeadLetterQueue::key);
        if (name.size() <= longest_queue_name)
            watched_.push_back(
                {name, found != known->end() ? *found : DeadLetterQueue{.key = key, .ask_at = earliest}});
    }
    share_and_choose_next();
}

void DeadLetterWatch::share_and_choose_next()
{
    std::vector<DeadLetterQueue> states(watched_.size());
    std::ranges::transform(watched_, states.begin(), &Watched::state);
    current_ =
        static_cast<std::size_t>(std::ranges::min_element(states, {}, &DeadLetterQueue::ask_at) - states.begin());
    *known_ = {};
    std::partial_sort_copy(states.begin(), states.end(), known_->begin(), known_->end(),
                           [](const auto &a, const auto &b) {
                               return std::tie(a.messages, a.refusals) > std::tie(b.messages, b.refusals);
                           });
}

void DeadLetterWatch::ask(Time now)
{
    const auto advance = [&](Step next, amqp_method_number_t id, auto fields) {
        stream_.add_method(channel, id, fields);
        step_ = next;
    };
    if (step_ == Step::refused)
        advance(Step::closed, AMQP_CHANNEL_CLOSE_OK_METHOD, amqp_channel_close_ok_t{});
    if (step_ == Step::answered)
        advance(Step::closing, AMQP_CHANNEL_CLOSE_METHOD, amqp_channel_close_t{.reply_code = AMQP_REPLY_SUCCESS});
    if (step_ == Step::open) {
        auto &[name, state] = watched_[current_];
        state.ask_at = now + std::max(dead_letter_interval, time_per_queue * std::ssize(watched_));
        advance(Step::asked, AMQP_QUEUE_DECLARE_METHOD, amqp_queue_declare_t{.queue = as_bytes(name), .passive = 1});
    }
    if (step_ == Step::closed && !watched_.empty() && now >= watched_[current_].state.ask_at)
        advance(Step::opening, AMQP_CHANNEL_OPEN_METHOD, amqp_channel_open_t{});
}

bool DeadLetterWatch::take(const AmqpFrame &frame)
{
    if (step_ == Step::closed || frame.type != AMQP_FRAME_METHOD)
        return false;
    const amqp_method_t &method = frame.method;
    const Time now = std::chrono::steady_clock::now();
    if (frame.channel == channel) {
        take_answer(method, now);
        return true;
    }
    // RabbitMQ refuses a channel beyond a limit by closing the whole connection. The next one must do without.
    if (step_ == Step::opening && method.id == AMQP_CONNECTION_CLOSE_METHOD &&
        static_cast<const amqp_connection_close_t *>(method.decoded)->reply_code == AMQP_NOT_ALLOWED) {
        for (Watched &queue : watched_)
            queue.state.ask_at = now + channel_limit_delay;
        share_and_choose_next();
    }
    return false;
}

void DeadLetterWatch::take_answer(const amqp_method_t &method, Time now)
{
    DeadLetterQueue &known = watched_[current_].state;
    switch (method.id) {
    case AMQP_CHANNEL_OPEN_OK_METHOD:
        step_ = Step::open;
        break;
    case AMQP_QUEUE_DECLARE_OK_METHOD:
        known.messages = static_cast<const amqp_queue_declare_ok_t *>(method.decoded)->message_count;
        known.seen_at = now;
        known.refusals = 0;
        step_ = Step::answered;
        share_and_choose_next();
        break;
    case AMQP_CHANNEL_CLOSE_METHOD:
        known.messages = 0;
        known.ask_at = now + first_refusal_delay * (1U << std::min(known.refusals++, most_doublings));
        step_ = Step::refused;
        share_and_choose_next();
        break;
    case AMQP_CHANNEL_CLOSE_OK_METHOD:
        step_ = Step::closed;
        break;
    default:
        break;
    }
}

} // namespace outbox::transport
