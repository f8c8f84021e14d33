#include "transport/remote/remote_consumer.hpp"

#include "transport/amqp/frame_stream.hpp"

#include <poll.h>

namespace outbox::transport::remote {

namespace {

// One for the connection, and one for the subscription.
constexpr int timeouts_to_subscribe = 2;
constexpr std::chrono::milliseconds closing_limit{1500}; // a little more than AmqpConsumer's destructor takes
constexpr int poll_milliseconds = 100;

SenderConfig for_messages(SenderConfig config, std::size_t max_message_size)
{
    constexpr std::size_t growth_of_headers = 4; // a byte in a table becomes a text with its length
    constexpr std::int64_t copies = 4;           // the body and its frame, each in a buffer that may have doubled
    config.max_frame_size = max_reply_size + max_message_size + growth_of_headers * FrameStream::largest_frame;
    if (config.memory_limit > 0)
        config.memory_limit += copies * static_cast<std::int64_t>(config.max_frame_size);
    return config;
}

} // namespace

RemoteConsumer::RemoteConsumer(SenderConfig config, const ConsumerTarget &target, LostConsumers &lost,
                               const std::function<bool()> &stop_requested)
    : link_(for_messages(std::move(config), target.target.max_message_size),
            timeouts_to_subscribe * target.target.connect_timeout),
      lost_(lost), dead_letters_(*target.target.dead_letters), state_{lost_, dead_letters_}, prefetch_(target.prefetch)
{
    send(FrameType::open_consumer, target, state_);
    for (receive({}); !link_.is_open(); receive({})) {
        if (stop_requested())
            throw Error(Error::Kind::unreachable, "the worker is stopping");
        wait();
    }
}

// The sender exits after its last state, and the link reports that as an error.
RemoteConsumer::~RemoteConsumer()
{
    const auto deadline = Clock::now() + closing_limit;
    try {
        send(FrameType::close);
        while (Clock::now() < deadline)
            if (!receive([](Incoming &&) {}))
                wait();
    } catch (const std::exception &) {
        return;
    }
}

void RemoteConsumer::wait() const
{
    pollfd wanted{.fd = socket(), .events = POLLIN};
    ::poll(&wanted, 1, poll_milliseconds);
}

// The sender holds its deliveries back until it has `start`, so the constructor needs no sink.
bool RemoteConsumer::receive(const Sink &sink)
{
    if (sink && !std::exchange(start_sent_, true))
        send(FrameType::start);
    return link_.advance([&](Frame &frame) {
        if (frame.type == FrameType::consumer_state) {
            ConsumerState state;
            frame.values.read_all(state);
            state_ = state;
            lost_ = state.lost;
            dead_letters_ = state.dead_letters;
            return;
        }
        require_valid(frame.type == FrameType::delivery && sink);
        Incoming message;
        frame.values.read_all(message);
        ++unacknowledged_;
        state_.is_drained = false;
        sink(std::move(message));
    });
}

void RemoteConsumer::acknowledge(const std::vector<Receipt> &receipts)
{
    unacknowledged_ -= receipts.size();
    send(FrameType::acknowledge, receipts);
}

void RemoteConsumer::cancel()
{
    if (!std::exchange(cancel_sent_, true))
        send(FrameType::cancel);
}

bool RemoteConsumer::is_drained()
{
    if (!std::exchange(drain_sent_, true))
        send(FrameType::drain);
    return state_.is_drained;
}

} // namespace outbox::transport::remote
