// The AMQP client of an inbox. It passes each message on as soon as it is complete.
//
// It reads from the broker only while the inbox takes what it has been given, so a backlog waits in the broker's
// socket. Heartbeats go out all the same, however long the inbox's handler runs.
#include "sender/serve.hpp"

#include "transport/amqp/amqp_consumer.hpp"
#include "transport/remote/consumer_protocol.hpp"

namespace outbox::sender {

using transport::remote::ConsumerState;
using transport::remote::ConsumerTarget;

namespace {

constexpr std::chrono::milliseconds longest_turn{500}; // half of the shortest heartbeat

class ConsumerServer {
  public:
    ConsumerServer(LaneLink &lane, const ConsumerTarget &to, ConsumerState &state)
        : lane_(lane), state_(state), consumer_(to.target, to.endpoint, to.queue, to.prefetch, state.lost)
    {
        state_.earlier_consumers = consumer_.earlier_consumers();
        report_state();
        lane_.put(FrameType::opened, false);
    }

    // Returns when the inbox asks it to close.
    void run()
    {
        while (take_requests()) {
            const bool has_more = !is_started_ || lane_.unwritten() > 0 || pass_messages();
            if (has_more)
                consumer_.keep_alive();
            transport::FrameStream &stream = consumer_.stream();
            stream.flush();
            lane_.wait({.socket = has_more ? -1 : stream.socket(),
                        .wants_write = stream.wants_write(),
                        .deadline = Clock::now() + longest_turn,
                        .ends_when_written = has_more && is_started_});
        }
    }

  private:
    // Returns false at the request to close.
    bool take_requests()
    {
        while (std::optional<Frame> frame = lane_.next()) {
            std::vector<transport::Receipt> receipts;
            switch (frame->type) {
            case FrameType::start:
                is_started_ = true;
                break;
            case FrameType::acknowledge:
                frame->values.read_all(receipts);
                consumer_.acknowledge(receipts);
                break;
            case FrameType::cancel:
                consumer_.cancel();
                break;
            case FrameType::drain:
                is_draining_ = true;
                break;
            default:
                transport::remote::require_valid(frame->type == FrameType::close);
                return false;
            }
        }
        return true;
    }

    // Returns whether it has stopped before the end of what has arrived.
    bool pass_messages()
    {
        bool has_more = true;
        while (has_more && lane_.unwritten() < transport::remote::Channel::burst_size) {
            const std::optional<transport::Incoming> message = consumer_.receive();
            if (message) {
                lane_.put(FrameType::delivery, *message);
                reported_.is_drained = false; // as the inbox concludes itself
            }
            has_more = message.has_value();
        }
        state_.has_partial_message = consumer_.has_partial_message();
        state_.is_cancelled = consumer_.cancelled();
        state_.is_drained = is_draining_ && !has_more && consumer_.is_drained();
        if (state_ != reported_)
            report_state();
        return has_more;
    }

    void report_state()
    {
        lane_.put(FrameType::consumer_state, state_);
        reported_ = state_;
    }

    LaneLink &lane_;
    ConsumerState &state_;
    ConsumerState reported_;
    transport::AmqpConsumer consumer_;
    bool is_started_ = false;
    bool is_draining_ = false;
};

} // namespace

// However the consumer ends, the inbox must learn whether the broker has confirmed that.
void serve_consumer(LaneLink &lane, Frame open)
{
    ConsumerTarget to;
    ConsumerState state;
    open.values.read_all(to, state);
    to.target.dead_letters = &state.dead_letters;
    try {
        ConsumerServer(lane, to, state).run();
    } catch (const transport::Error &) {
        lane.put(FrameType::consumer_state, state);
        throw;
    }
    lane.put(FrameType::consumer_state, state);
}

} // namespace outbox::sender
