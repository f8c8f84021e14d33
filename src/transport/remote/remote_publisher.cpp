#include "transport/remote/remote_publisher.hpp"

#include "base/option_error.hpp"

#include <poll.h>

namespace outbox::transport::remote {

namespace {

// One for the credentials, and one for the connection.
constexpr int timeouts_to_open = 2;
constexpr std::chrono::milliseconds longest_flush{5};
constexpr int stop_poll_milliseconds = 100;

// The ledger relies on these rules, which are those of Publisher.
bool fits(const Outcome &outcome, std::size_t unanswered, bool is_run, bool is_stopping)
{
    switch (outcome.kind) {
    case Outcome::Kind::confirmed:
        return outcome.messages >= 1 && outcome.messages <= unanswered;
    case Outcome::Kind::interrupted:
        return (is_run || is_stopping) && outcome.messages == unanswered;
    case Outcome::Kind::refused:
    case Outcome::Kind::unroutable:
    case Outcome::Kind::denied:
    case Outcome::Kind::unfit:
        return !is_run && outcome.messages == 1;
    default:
        return false;
    }
}

} // namespace

RemotePublisher::RemotePublisher(const SenderConfig &config, ModuleTarget target,
                                 const std::function<bool()> &stop_requested)
    : target_(std::move(target)), link_(config, timeouts_to_open * target_.connect_timeout)
{
    link_.channel().put(FrameType::open_publisher, target_, static_cast<bool>(target_.read_credentials));
    for (advance({}); !link_.is_open(); advance({})) {
        if (stop_requested())
            throw Error(Error::Kind::unreachable, "the worker is stopping");
        pollfd wanted{.fd = socket(), .events = static_cast<short>(wants_write() ? POLLIN | POLLOUT : POLLIN)};
        ::poll(&wanted, 1, stop_poll_milliseconds);
    }
}

void RemotePublisher::publish(const Message &message, Token token)
{
    link_.channel().put(FrameType::publish, token, false, std::array{&message});
    await_outcome(token, {1, false});
}

void RemotePublisher::publish_run(Run run, Token token)
{
    link_.channel().put(FrameType::publish, token, true, run);
    await_outcome(token, {run.size(), true});
}

void RemotePublisher::withdraw_unsent()
{
    is_stopping_ = true;
    link_.channel().put(FrameType::withdraw_unsent);
}

void RemotePublisher::await_outcome(Token token, Unanswered unanswered)
{
    unanswered_.emplace(token, unanswered);
    if (link_.channel().unwritten() >= Channel::burst_size)
        link_.channel().write();
}

// A run is larger than the socket's buffer, and the sender can do nothing with a part of it. It is always reading, so
// the lane waits a moment for it, rather than leave the broker idle while it reads the log.
void RemotePublisher::flush()
{
    Channel &channel = link_.channel();
    channel.write();
    if (channel.unwritten() == 0)
        return;
    const auto deadline = Clock::now() + longest_flush;
    pollfd wanted{.fd = socket(), .events = POLLOUT};
    while (channel.unwritten() > 0 && Clock::now() < deadline && ::poll(&wanted, 1, 1) > 0)
        channel.write();
}

void RemotePublisher::advance(const Sink &sink)
{
    has_new_credentials_ = false;
    link_.advance([&](Frame &frame) { take(frame, sink); });
}

void RemotePublisher::take(Frame &frame, const Sink &sink)
{
    switch (frame.type) {
    case FrameType::outcome:
        return take_outcome(frame.values, sink);
    case FrameType::status:
        return take_status(frame.values);
    case FrameType::congestion:
        return frame.values.read_all(is_congested_);
    case FrameType::warning: {
        std::string message;
        std::string hint;
        frame.values.read_all(message, hint);
        return target_.warn(message, hint);
    }
    case FrameType::wants_credentials:
        frame.values.read_all();
        return send_credentials();
    default:
        throw InvalidFrame();
    }
}

void RemotePublisher::take_outcome(Decoder &values, const Sink &sink)
{
    Outcome outcome{};
    std::string hint;
    values.read_all(outcome, hint);
    outcome.hint = hint.c_str();
    const auto found = unanswered_.find(outcome.token);
    require_valid(found != unanswered_.end() &&
                  fits(outcome, found->second.messages, found->second.is_run, is_stopping_));
    if ((found->second.messages -= outcome.messages) == 0)
        unanswered_.erase(found);
    sink(outcome);
}

void RemotePublisher::take_status(Decoder &values)
{
    Status status;
    values.read_all(status);
    require_valid(status.flow == Status::Flow::open || status.flow == Status::Flow::blocked);
    status_ = std::move(status);
}

// The sender waits for the answer, so it cannot ask twice at once. A flood of requests would run a command for each.
void RemotePublisher::send_credentials()
{
    require_valid(target_.read_credentials && !std::exchange(has_new_credentials_, true));
    try {
        link_.channel().put(FrameType::credentials, target_.read_credentials());
    } catch (const relay::OptionError &error) {
        link_.channel().put(FrameType::credentials_failure, std::string_view(error.what()), error.hint());
    }
}

} // namespace outbox::transport::remote
