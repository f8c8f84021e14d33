// The publisher over a FrameStream: MessageSender sends, this file reads what the broker answers.
//
// Reading asks for frames with no time to wait. The stream sends and checks heartbeats while it is asked for frames,
// so advance() must be called at least every second or so, also while nothing is in flight.
#include "transport/amqp/amqp_publisher.hpp"

#include "transport/amqp/amqp_content.hpp"
#include "transport/amqp/amqp_session.hpp"
#include "transport/amqp/dead_letter_watch.hpp"
#include "transport/amqp/in_flight.hpp"
#include "transport/amqp/message_sender.hpp"
#include "transport/amqp/properties.hpp"
#include "transport/amqp/queue_watch.hpp"

#include <algorithm>

namespace outbox::transport {
namespace {

// Answered messages behind one that is not still cost memory: above this the publisher waits for that one.
constexpr std::size_t max_span = 262144;

// basic.return is followed by the content that comes back with it.
struct Returning {
    enum class Next { nothing, header, body };
    Next next = Next::nothing;
    std::uint16_t code = 0;
    std::string text;
    std::string routing_key;
    std::uint64_t body_left = 0;
};

} // namespace

static std::set<std::string> queues_with_dead_letters(const Target &target)
{
    std::set<std::string> queues(target.watched_queues.begin(), target.watched_queues.end());
    queues.insert(target.declared_queues.begin(), target.declared_queues.end());
    return queues;
}

struct AmqpPublisher::Impl {
    using Sink = std::function<void(const AmqpOutcome &)>;

    Impl(const Target &target, const Endpoint &endpoint)
        : max_message_size(target.max_message_size), session(open_session(target, endpoint)),
          sender(stream(), target.exchange), queues(target.watched_queues, session.lease_queue),
          dead_letters(stream(), queues_with_dead_letters(target), target.dead_letters)
    {
    }

    FrameStream &stream() const { return *session.stream; }

    void read(const Sink &sink);
    void on_method(const amqp_method_t &method, const Sink &sink);
    void on_return(const amqp_basic_return_t &method);
    void on_returned_header(const AmqpFrame &frame);
    void on_returned_body(const AmqpFrame &frame);
    void on_answer(std::uint64_t tag, bool multiple, AmqpOutcome::Kind kind, const Sink &sink);
    void on_blocked(const amqp_connection_blocked_t &method);
    void on_unblocked();
    [[noreturn]] void on_channel_close(const amqp_channel_close_t &method, const Sink &sink);
    [[noreturn]] void on_connection_close(const amqp_connection_close_t &method) const;

    // A clock that stands still while the connection is blocked.
    Clock::time_point unblocked_time() const { return (is_blocked ? blocked_since : Clock::now()) - blocked_total; }

    std::size_t max_message_size;
    OpenSession session;
    MessageSender sender;
    QueueWatch queues;
    DeadLetterWatch dead_letters;
    InFlight in_flight;             // its times are unblocked_time(), as is the next
    Clock::time_point oldest_since; // when all before the oldest in flight were answered
    Returning returning;
    bool is_blocked = false;
    std::string blocked_reason;
    Clock::time_point blocked_since;
    Clock::duration blocked_total{0};
};

void AmqpPublisher::Impl::read(const Sink &sink)
{
    while (const std::optional<AmqpFrame> frame = stream().next()) {
        if (dead_letters.take(*frame))
            continue;
        if (frame->type == AMQP_FRAME_METHOD && frame->channel == QueueWatch::channel)
            queues.take(frame->method, Clock::now());
        else if (frame->type == AMQP_FRAME_METHOD)
            on_method(frame->method, sink);
        else if (frame->type == AMQP_FRAME_HEADER)
            on_returned_header(*frame);
        else
            on_returned_body(*frame);
        // Finding that nothing else has arrived takes a system call. If something has, the socket is still readable.
        if (in_flight.empty() && !stream().has_input())
            break;
    }
}

void AmqpPublisher::Impl::on_method(const amqp_method_t &method, const Sink &sink)
{
    switch (method.id) {
    case AMQP_BASIC_ACK_METHOD: {
        const auto &ack = *static_cast<const amqp_basic_ack_t *>(method.decoded);
        on_answer(ack.delivery_tag, ack.multiple != 0, AmqpOutcome::Kind::confirmed, sink);
        break;
    }
    case AMQP_BASIC_NACK_METHOD: {
        const auto &nack = *static_cast<const amqp_basic_nack_t *>(method.decoded);
        on_answer(nack.delivery_tag, nack.multiple != 0, AmqpOutcome::Kind::refused, sink);
        break;
    }
    case AMQP_BASIC_RETURN_METHOD:
        on_return(*static_cast<const amqp_basic_return_t *>(method.decoded));
        break;
    case AMQP_CONNECTION_BLOCKED_METHOD:
        on_blocked(*static_cast<const amqp_connection_blocked_t *>(method.decoded));
        break;
    case AMQP_CONNECTION_UNBLOCKED_METHOD:
        on_unblocked();
        break;
    case AMQP_CHANNEL_CLOSE_METHOD:
        on_channel_close(*static_cast<const amqp_channel_close_t *>(method.decoded), sink);
    case AMQP_CONNECTION_CLOSE_METHOD:
        on_connection_close(*static_cast<const amqp_connection_close_t *>(method.decoded));
    default:
        throw Error(Error::Kind::lost,
                    "broker sent a method that was not expected: " + std::string(amqp_method_name(method.id)));
    }
}

void AmqpPublisher::Impl::on_return(const amqp_basic_return_t &method)
{
    returning.next = Returning::Next::header;
    returning.code = method.reply_code;
    returning.text = as_view(method.reply_text);
    returning.routing_key = as_view(method.routing_key);
}

void AmqpPublisher::Impl::on_returned_header(const AmqpFrame &frame)
{
    if (returning.next != Returning::Next::header)
        throw Error(Error::Kind::lost, "broker sent a content header that was not expected");
    InFlight::Entry *entry = in_flight.match_return(properties_of(frame.payload).message_id, returning.routing_key);
    // Passing over it could take an unroutable message for a confirmed one; reconnecting loses nothing.
    if (entry == nullptr)
        throw Error(Error::Kind::lost, "broker returned a message that is not in flight");
    entry->returned = std::make_unique<InFlight::Return>(InFlight::Return{returning.code, std::move(returning.text)});
    returning.body_left = body_size_of(frame.payload);
    returning.next = returning.body_left > 0 ? Returning::Next::body : Returning::Next::nothing;
}

void AmqpPublisher::Impl::on_returned_body(const AmqpFrame &frame)
{
    const std::size_t size = frame.payload.size();
    if (returning.next != Returning::Next::body || size > returning.body_left)
        throw Error(Error::Kind::lost, "broker sent a body frame that was not expected");
    returning.body_left -= size;
    if (returning.body_left == 0)
        returning.next = Returning::Next::nothing;
}

void AmqpPublisher::Impl::on_answer(std::uint64_t tag, bool multiple, AmqpOutcome::Kind kind, const Sink &sink)
{
    // A message that is still being sent can not have been answered: its owner would free it under the send.
    if (tag == 0 || tag > in_flight.newest_tag() - (sender.half_sent() ? 1 : 0))
        throw Error(Error::Kind::lost, "broker answered message " + std::to_string(tag) + ", which was not sent");
    const std::uint64_t oldest = in_flight.oldest_tag();
    in_flight.answer(tag, multiple, [&](InFlight::Entry &entry) {
        AmqpOutcome outcome{kind, entry.token, 0, {}, entry.message};
        if (entry.returned && kind == AmqpOutcome::Kind::confirmed) {
            outcome.kind = AmqpOutcome::Kind::returned;
            outcome.reply_code = entry.returned->code;
            outcome.reply_text = std::move(entry.returned->text);
        }
        sink(outcome);
    });
    if (in_flight.oldest_tag() != oldest)
        oldest_since = unblocked_time();
}

void AmqpPublisher::Impl::on_blocked(const amqp_connection_blocked_t &method)
{
    if (!is_blocked)
        blocked_since = Clock::now();
    is_blocked = true;
    blocked_reason = as_view(method.reason);
}

void AmqpPublisher::Impl::on_unblocked()
{
    if (is_blocked)
        blocked_total += Clock::now() - blocked_since;
    is_blocked = false;
    blocked_reason.clear();
}

// The answers below are for the broker's log only: whether they arrive makes no difference.
void AmqpPublisher::Impl::on_channel_close(const amqp_channel_close_t &method, const Sink &sink)
{
    const std::string text = broker_text(method.reply_code, method.reply_text);
    // No queue gets the routing key as long as the user may not write to it. Without the permission for the exchange no
    // message passes, and that is another text.
    const bool forbidden =
        method.reply_code == AMQP_ACCESS_REFUSED && text.find("access to topic '") != std::string::npos;
    const bool unfit = forbidden || method.reply_code == AMQP_PRECONDITION_FAILED;
    // Of several it does not say which one it means.
    if (unfit && in_flight.size() == 1 && !sender.half_sent())
        in_flight.answer(in_flight.newest_tag(), true, [&](const InFlight::Entry &entry) {
            sink({forbidden ? AmqpOutcome::Kind::returned : AmqpOutcome::Kind::unfit, entry.token, method.reply_code,
                  std::string(as_view(method.reply_text)), entry.message});
        });
    stream().add_method(publish_channel, AMQP_CHANNEL_CLOSE_OK_METHOD, amqp_channel_close_ok_t{});
    stream().flush();
    throw Error(unfit ? Error::Kind::unfit : Error::Kind::closed, "broker closed the channel: " + text,
                method.reply_code);
}

void AmqpPublisher::Impl::on_connection_close(const amqp_connection_close_t &method) const
{
    const std::string text = broker_text(method.reply_code, method.reply_text);
    stream().add_method(0, AMQP_CONNECTION_CLOSE_OK_METHOD, amqp_connection_close_ok_t{});
    stream().flush();
    // Publishing does not need that channel, but without it the lane would not notice that it has lost its lease.
    if (method.reply_code == AMQP_NOT_ALLOWED && queues.is_opening())
        throw Error(Error::Kind::closed,
                    "broker refused a second channel (allow two per lane, or set the relay options \"lease\": false "
                    "and \"watch_queues\": null): " +
                        text,
                    method.reply_code);
    throw Error(Error::Kind::closed, "broker closed the connection: " + text, method.reply_code);
}

AmqpPublisher::AmqpPublisher(const Target &target, const Endpoint &endpoint)
    : impl_(std::make_unique<Impl>(target, endpoint))
{
}

AmqpPublisher::~AmqpPublisher() = default;

int AmqpPublisher::socket() const
{
    return impl_->stream().socket();
}

Lease AmqpPublisher::lease() const
{
    return impl_->session.lease;
}

bool AmqpPublisher::exchange_unchecked() const
{
    return impl_->session.exchange_unchecked;
}

std::string AmqpPublisher::unfit_reason(const Message &message) const
{
    return unfit_for(message, impl_->stream().tuning().frame_max, impl_->max_message_size);
}

bool AmqpPublisher::ready()
{
    return !impl_->is_blocked && impl_->in_flight.span() < max_span && impl_->sender.ready();
}

void AmqpPublisher::publish(const Message &message, Token token)
{
    impl_->in_flight.add(message, token, impl_->unblocked_time());
    impl_->sender.begin(message);
}

void AmqpPublisher::advance(const std::function<void(const AmqpOutcome &)> &sink)
{
    impl_->read(sink);
    impl_->sender.send_on();
    if (!impl_->is_blocked) {
        const auto now = Clock::now();
        impl_->queues.ask(impl_->stream(), now);
        impl_->dead_letters.ask(now);
    }
    flush();
}

void AmqpPublisher::flush()
{
    impl_->stream().flush();
}

bool AmqpPublisher::wants_write() const
{
    return impl_->sender.half_sent() || impl_->stream().wants_write();
}

bool AmqpPublisher::blocked() const
{
    return impl_->is_blocked;
}

const std::string &AmqpPublisher::blocked_reason() const
{
    return impl_->blocked_reason;
}

std::size_t AmqpPublisher::in_flight() const
{
    return impl_->in_flight.size();
}

Clock::duration AmqpPublisher::oldest_owed_for() const
{
    if (impl_->in_flight.empty())
        return Clock::duration::zero();
    return impl_->unblocked_time() - std::max(impl_->in_flight.oldest().published, impl_->oldest_since);
}

const std::vector<QueueDepth> &AmqpPublisher::queue_depths() const
{
    return impl_->queues.depths();
}

void AmqpPublisher::close(std::chrono::milliseconds limit) noexcept
{
    // The connection, not the channel: that is allowed in the middle of a message, too.
    impl_->stream().close(0, limit);
}

} // namespace outbox::transport
