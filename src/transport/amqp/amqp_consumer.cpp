#include "transport/amqp/amqp_consumer.hpp"

#include "transport/amqp/properties.hpp"

#include <algorithm>
#include <utility>

namespace outbox::transport {

namespace {

constexpr amqp_channel_t channel = publish_channel;
constexpr std::string_view consumer_tag = "outbox_relay";
constexpr std::size_t oversized_excerpt = 65'536;
constexpr std::chrono::milliseconds goodbye_limit{200};
constexpr std::chrono::seconds unsubscribe_limit{1}; // without an answer, the consumer counts as lost
constexpr std::chrono::seconds drain_limit{2};       // a queue that is not empty may be serving another consumer
constexpr std::chrono::seconds count_interval{1};

// RabbitMQ looks for traffic once per heartbeat, so it drops a silent connection after two to three of them.
std::chrono::seconds silence_limit_of(const FrameStream &stream)
{
    constexpr std::chrono::seconds margin{2};
    return 3 * stream.tuning().heartbeat + margin;
}

} // namespace

AmqpConsumer::AmqpConsumer(const Target &target, const Endpoint &endpoint, const std::string &queue,
                           std::uint16_t prefetch, LostConsumers &lost)
    : stream_(open_session(target, endpoint).stream),
      deadline_(std::chrono::steady_clock::now() + target.connect_timeout), queue_(queue),
      subject_("queue \"" + queue + "\""), max_size_(target.max_message_size), lost_(lost),
      silence_limit_(silence_limit_of(stream())), dead_letters_(stream(), {queue_}, target.dead_letters)
{
    require_sole_use(target.url.vhost);
    request(stream(), AMQP_BASIC_QOS_METHOD, amqp_basic_qos_t{.prefetch_count = prefetch}, deadline_, subject_);
    subscribe();
}

AmqpConsumer::~AmqpConsumer()
{
    // Unlike closing the connection, closing the channel waits for the last acknowledgements.
    if (!stream_->close(channel, unsubscribe_limit))
        return;
    lost_.unsubscribed();
    stream_->close(0, goodbye_limit);
}

// RabbitMQ 4.2.6 and 4.3.0 require the configure permission for this, whereas consuming needs only read.
std::optional<std::uint32_t> AmqpConsumer::count_consumers()
try {
    const amqp_queue_declare_t question{.queue = as_bytes(queue_), .passive = 1};
    const amqp_method_t found = request(stream(), AMQP_QUEUE_DECLARE_METHOD, question, deadline_, subject_);
    return fields_of<amqp_queue_declare_ok_t>(found).consumer_count;
} catch (const Refused &refused) {
    if (refused.reply_code() != AMQP_ACCESS_REFUSED)
        throw;
    reopen_channel(stream(), deadline_);
    return std::nullopt;
}

// A broken connection of ours may still hold older messages, which newer ones must not overtake.
void AmqpConsumer::require_sole_use(const std::string &vhost)
{
    earlier_consumers_ = count_consumers();
    const auto verdict = lost_.judge(std::hash<std::string>()(vhost + '\0' + queue_), earlier_consumers_,
                                     std::chrono::steady_clock::now());
    if (verdict == LostConsumers::Verdict::other_consumer)
        throw Error(Error::Kind::leased, subject_ + " has another consumer");
    if (verdict == LostConsumers::Verdict::await_timeout)
        throw Error(Error::Kind::lingering, subject_ + " may still have the consumer of a lost connection");
}

void AmqpConsumer::subscribe()
{
    // This priority is the default, and only a stream refuses the argument. A stream would skip the messages that
    // arrive while the inbox is not connected.
    amqp_table_entry_t priority{.key = as_bytes("x-priority"), .value = {.kind = AMQP_FIELD_KIND_I32}};
    // Where the count leaves a doubt, a classic queue settles it. Quorum queues ignore the flag.
    const amqp_boolean_t exclusive = earlier_consumers_ == 0U ? 0 : 1;
    note_traffic(); // a request without an answer may have taken effect
    const amqp_basic_consume_t consume{.queue = as_bytes(queue_),
                                       .consumer_tag = as_bytes(consumer_tag),
                                       .exclusive = exclusive,
                                       .arguments = {1, &priority}};
    try {
        request(stream(), AMQP_BASIC_CONSUME_METHOD, consume, deadline_, subject_);
    } catch (const Refused &error) {
        if (error.closes_connection())
            throw;
        lost_.unsubscribed();
        // These two refusals share their codes with others.
        const std::string_view text = error.what();
        if (text.ends_with("in exclusive use"))
            throw Error(Error::Kind::leased,
                        subject_ + " has another consumer" +
                            (earlier_consumers_ ? ""
                                                : ", or has x-single-active-consumer, for which this broker's user "
                                                  "needs configure permission on it"));
        if (text.find("rabbit_stream_queue") != std::string_view::npos)
            throw Error(Error::Kind::closed, subject_ + " is a stream, but an inbox needs a classic or quorum queue");
        throw;
    }
}

void AmqpConsumer::note_traffic()
{
    lost_.subscribed_until(std::chrono::steady_clock::now() + silence_limit_);
}

void AmqpConsumer::ask_for_counts(bool for_drain)
{
    if (!earlier_consumers_ || std::exchange(awaits_counts_, true))
        return;
    asked_for_drain_ = for_drain;
    counts_asked_at_ = std::chrono::steady_clock::now();
    stream_->add_method(channel, AMQP_QUEUE_DECLARE_METHOD,
                        amqp_queue_declare_t{.queue = as_bytes(queue_), .passive = 1});
}

// Called when all that has arrived is read. The counts show when a lost consumer goes, or another one comes.
void AmqpConsumer::watch_queue()
{
    const auto now = std::chrono::steady_clock::now();
    if (!earlier_consumers_)
        note_traffic(); // there may be only heartbeats, which the stream hides
    if (now - counts_asked_at_ >= count_interval)
        ask_for_counts(false);
    dead_letters_.ask(now);
}

std::optional<Incoming> AmqpConsumer::receive()
{
    while (const std::optional<AmqpFrame> frame = stream_->next()) {
        note_traffic();
        if (!dead_letters_.take(*frame) && completes_message(*frame)) {
            queue_empty_ = false;
            first_asked_at_.reset();
            missing_.reset();
            return std::exchange(partial_, {});
        }
    }
    watch_queue();
    return std::nullopt;
}

// A message is a method, a header, and body frames of the size that the header names.
bool AmqpConsumer::completes_message(const AmqpFrame &frame)
{
    if (frame.type == AMQP_FRAME_METHOD) {
        on_method(frame.method);
        return false;
    }
    if (frame.type == AMQP_FRAME_HEADER && has_partial_message() && !missing_) {
        on_header(frame.payload);
    } else if (frame.type == AMQP_FRAME_BODY && frame.payload.size() <= missing_) {
        const std::size_t kept = partial_.size > max_size_ ? std::min(max_size_, oversized_excerpt) : partial_.size;
        partial_.body += frame.payload.substr(0, kept - partial_.body.size());
        *missing_ -= frame.payload.size();
    } else {
        throw BadFrame("content that was not expected");
    }
    return missing_ == 0U;
}

// The broker would deliver a message with unreadable properties again and again, so it must not end the connection.
void AmqpConsumer::on_header(std::string_view frame)
{
    missing_ = partial_.size = body_size_of(frame);
    try {
        const Properties properties = properties_of(frame);
        partial_.message_id = properties.message_id;
        partial_.type = properties.type;
        partial_.content_type = properties.content_type;
        partial_.content_encoding = properties.content_encoding;
        partial_.timestamp = properties.timestamp;
        partial_.headers = scalars_of(properties.headers);
    } catch (const BadFrame &) {
        partial_.lacks_properties = true;
    }
}

void AmqpConsumer::on_method(const amqp_method_t &method)
{
    if (method.id == AMQP_BASIC_CANCEL_METHOD)
        throw Error(Error::Kind::closed, subject_ + " was deleted or is unavailable");
    // A node also closes its connections when it is cut off from the cluster, so only this is a confirmation.
    if (method.id == AMQP_CHANNEL_CLOSE_METHOD)
        lost_.unsubscribed();
    if (method.id == AMQP_CHANNEL_CLOSE_METHOD || method.id == AMQP_CONNECTION_CLOSE_METHOD)
        throw_refused(subject_, method);
    cancelled_ = cancelled_ || method.id == AMQP_BASIC_CANCEL_OK_METHOD;
    if (method.id == AMQP_QUEUE_DECLARE_OK_METHOD) {
        const auto &counts = *static_cast<const amqp_queue_declare_ok_t *>(method.decoded);
        awaits_counts_ = false;
        if (asked_for_drain_)
            queue_empty_ = counts.message_count == 0;
        if (!cancel_sent_)
            lost_.counted(counts.consumer_count);
    }
    if (method.id != AMQP_BASIC_DELIVER_METHOD)
        return;
    const auto &deliver = *static_cast<const amqp_basic_deliver_t *>(method.decoded);
    if (has_partial_message() || deliver.delivery_tag == 0)
        throw BadFrame("a delivery that was not expected");
    partial_ = {.tag = deliver.delivery_tag,
                .redelivered = deliver.redelivered != 0,
                .routing_key = std::string(as_view(deliver.routing_key))};
}

void AmqpConsumer::cancel()
{
    if (!std::exchange(cancel_sent_, true))
        stream_->add_method(channel, AMQP_BASIC_CANCEL_METHOD,
                            amqp_basic_cancel_t{.consumer_tag = as_bytes(consumer_tag)});
}

bool AmqpConsumer::is_drained()
{
    const auto now = std::chrono::steady_clock::now();
    first_asked_at_ = first_asked_at_.value_or(now);
    if (queue_empty_ || now - *first_asked_at_ > drain_limit)
        return true;
    ask_for_counts(true);
    return false;
}

void AmqpConsumer::keep_alive()
{
    stream_->keep_alive();
    note_traffic();
}

void AmqpConsumer::acknowledge(std::span<const Receipt> receipts)
{
    std::uint64_t newest = 0;
    for (const Receipt &receipt : receipts)
        if (receipt.rejected)
            stream_->add_method(channel, AMQP_BASIC_REJECT_METHOD, amqp_basic_reject_t{.delivery_tag = receipt.tag});
        else
            newest = receipt.tag;
    if (newest != 0)
        stream_->add_method(channel, AMQP_BASIC_ACK_METHOD, amqp_basic_ack_t{.delivery_tag = newest, .multiple = 1});
}

} // namespace outbox::transport
