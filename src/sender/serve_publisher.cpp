#include "sender/serve.hpp"

#include "base/option_error.hpp"
#include "sender/job_queue.hpp"

namespace outbox::sender {

using transport::Message;
using transport::Outcome;

namespace {

// With so many jobs that wait for the module, the lane is asked to stop. Its messages would only take memory twice.
constexpr std::size_t max_waiting = 1024;

// It reads from the lane even while the module is not ready, so that a request to stop never waits behind messages.
class PublisherServer {
  public:
    PublisherServer(LaneLink &lane, Frame open, transport::PublisherFactory create) : lane_(lane)
    {
        transport::ModuleTarget target{.open = transport::open_stream};
        bool has_credentials_source = false;
        open.values.read_all(target, has_credentials_source);
        target.warn = [this](const std::string &message, const std::string &hint) {
            lane_.put(FrameType::warning, clipped(message), clipped(hint));
        };
        if (has_credentials_source)
            target.read_credentials = [this] { return read_credentials(); };
        module_.reset(create(target));
        lane_.put(FrameType::opened, module_->has_runs());
    }

    // New messages go out before outcomes are collected, because that lowers their latency.
    void take_turn()
    {
        lane_.wait({.socket = module_->socket(), .wants_write = module_->wants_write()});
        take_frames();
        send();
        module_->advance([this](const Outcome &outcome) { jobs_.take(outcome); });
        take_frames(); // those that have arrived with credentials
        send();
        report_status();
        if (const bool is_congested = jobs_.waiting() >= max_waiting;
            std::exchange(is_congested_, is_congested) != is_congested)
            lane_.put(FrameType::congestion, is_congested);
    }

  private:
    void take_frames()
    {
        while (std::optional<Frame> frame = lane_.next())
            take(*frame);
    }

    void take(Frame &frame)
    {
        if (frame.type == FrameType::withdraw_unsent) {
            jobs_.stop();
            must_withdraw_ = true;
            return;
        }
        transport::remote::require_valid(frame.type == FrameType::publish);
        const auto token = frame.values.next<transport::Token>();
        const bool is_run = frame.values.next<bool>();
        std::vector<Message> messages = jobs_.spare_messages(is_run);
        frame.values.read_all(messages);
        jobs_.add(token, std::move(messages), is_run);
    }

    void send()
    {
        if (std::exchange(must_withdraw_, false))
            module_->withdraw_unsent();
        do { // a module that has written its buffer is ready again, without any event on its socket
            jobs_.feed(*module_);
            module_->flush();
        } while (jobs_.waiting() > 0 && module_->ready());
    }

    void report_status()
    {
        const transport::Status &status = module_->status();
        if (status.flow == reported_.flow && clipped(status.detail) == reported_.detail &&
            clipped(status.risk) == reported_.risk)
            return;
        reported_ = {.flow = status.flow,
                     .detail = std::string(clipped(status.detail)),
                     .risk = std::string(clipped(status.risk))};
        lane_.put(FrameType::status, reported_);
    }

    // The lane runs the command, so that it has no parent that may be killed at any time. The module is calling, so
    // the frames before the answer must not call the module.
    std::string read_credentials()
    {
        lane_.put(FrameType::wants_credentials);
        for (;;) {
            Frame frame = lane_.await_frame();
            std::string text;
            std::string hint;
            if (frame.type == FrameType::credentials) {
                frame.values.read_all(text);
                return text;
            }
            if (frame.type == FrameType::credentials_failure) {
                frame.values.read_all(text, hint);
                throw relay::OptionError(text, hint);
            }
            take(frame);
        }
    }

    void report(Outcome outcome)
    {
        outcome.error.resize(clipped(outcome.error).size());
        lane_.put(FrameType::outcome, outcome, clipped(outcome.hint));
    }

    LaneLink &lane_;
    JobQueue jobs_{[this](const Outcome &outcome) { report(outcome); }};
    std::unique_ptr<transport::ModulePublisher> module_;
    transport::Status reported_;
    bool is_congested_ = false;
    bool must_withdraw_ = false;
};

} // namespace

void serve_publisher(LaneLink &lane, Frame open, transport::PublisherFactory create)
{
    // It is never destroyed. A client library can take seconds to close, and the lane must hear of a failure first.
    static PublisherServer server(lane, open, create);
    for (;;)
        server.take_turn();
}

} // namespace outbox::sender
