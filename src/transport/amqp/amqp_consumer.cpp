#include "transport/amqp/amqp_consumer.hpp"

#include <algorithm>
#include <array>
#include <charconv>
#include <utility>

#include <netinet/in.h>
#include <netinet/tcp.h>

namespace outbox::transport {

namespace {

constexpr amqp_channel_t channel = publish_channel;
constexpr std::string_view consumer_tag = "outbox_relay";
constexpr std::size_t oversized_excerpt = 65'536;
constexpr std::chrono::milliseconds goodbye_limit{200};
constexpr std::chrono::seconds unsubscribe_limit{1}; // without an answer, the consumer counts as lost
constexpr std::chrono::seconds drain_limit{2};       // a queue that is not empty may be serving another consumer
constexpr std::chrono::seconds count_interval{1};

void require_ok(int status)
{
    if (status != AMQP_STATUS_OK)
        throw_lost(status);
}

std::string text_of(std::floating_point auto number)
{
    std::array<char, 32> digits{};
    return {digits.begin(), std::to_chars(digits.begin(), digits.end(), number).ptr};
}

std::optional<std::string> text_of(const amqp_field_value_t &field)
{
    switch (field.kind) {
    case AMQP_FIELD_KIND_UTF8:
    case AMQP_FIELD_KIND_BYTES:
        return std::string(as_view(field.value.bytes));
    case AMQP_FIELD_KIND_I8:
        return std::to_string(field.value.i8);
    case AMQP_FIELD_KIND_I16:
        return std::to_string(field.value.i16);
    case AMQP_FIELD_KIND_I32:
        return std::to_string(field.value.i32);
    case AMQP_FIELD_KIND_I64:
        return std::to_string(field.value.i64);
    case AMQP_FIELD_KIND_U8:
        return std::to_string(field.value.u8);
    case AMQP_FIELD_KIND_U16:
        return std::to_string(field.value.u16);
    case AMQP_FIELD_KIND_U32:
        return std::to_string(field.value.u32);
    case AMQP_FIELD_KIND_TIMESTAMP:
        return std::to_string(field.value.u64);
    case AMQP_FIELD_KIND_BOOLEAN:
        return field.value.boolean != 0 ? "true" : "false";
    case AMQP_FIELD_KIND_F32:
        return text_of(field.value.f32);
    case AMQP_FIELD_KIND_F64:
        return text_of(field.value.f64);
    default:
        return std::nullopt;
    }
}

void copy_properties(const amqp_basic_properties_t &properties, Incoming &message)
{
    if (properties._flags & AMQP_BASIC_MESSAGE_ID_FLAG)
        message.message_id = as_view(properties.message_id);
    if (properties._flags & AMQP_BASIC_TYPE_FLAG)
        message.type = as_view(properties.type);
    if (properties._flags & AMQP_BASIC_CONTENT_TYPE_FLAG)
        message.content_type = as_view(properties.content_type);
    if (properties._flags & AMQP_BASIC_CONTENT_ENCODING_FLAG)
        message.content_encoding = as_view(properties.content_encoding);
    if (properties._flags & AMQP_BASIC_TIMESTAMP_FLAG)
        message.timestamp = properties.timestamp;
    if (properties._flags & AMQP_BASIC_HEADERS_FLAG)
        for (const amqp_table_entry_t &entry : std::span(properties.headers.entries, properties.headers.num_entries))
            if (auto text = text_of(entry.value))
                message.headers.emplace_back(as_view(entry.key), std::move(*text));
}

// librabbitmq takes the broker's heartbeat if that is shorter than the requested one. The broker would then close the
// connection during a long silence, so such a connection uses TCP keepalive instead of heartbeats.
Connection connect(Target target, const Endpoint &endpoint, std::chrono::seconds longest_silence)
{
    const int keepalive_interval = static_cast<int>(target.heartbeat.count());
    target.heartbeat = std::max(target.heartbeat, longest_silence);
    Connection connection = open_session(target, endpoint).connection;
    if (std::chrono::seconds(amqp_get_heartbeat(connection.get())) >= longest_silence)
        return connection;
    (void)amqp_connection_close(connection.get(), AMQP_REPLY_SUCCESS);
    target.heartbeat = {};
    connection = open_session(target, endpoint).connection;
    for (const int option : {TCP_KEEPIDLE, TCP_KEEPINTVL})
        (void)setsockopt(amqp_get_sockfd(connection.get()), IPPROTO_TCP, option, &keepalive_interval,
                         sizeof keepalive_interval);
    return connection;
}

// RabbitMQ looks for traffic once per heartbeat, so it drops a silent connection after two to three of them.
std::chrono::seconds silence_limit_of(amqp_connection_state_t connection, const Target &target)
{
    constexpr std::chrono::seconds margin{2};
    const std::chrono::seconds agreed(amqp_get_heartbeat(connection));
    return 3 * (agreed.count() > 0 ? agreed : target.heartbeat) + margin;
}

} // namespace

AmqpConsumer::AmqpConsumer(const Target &target, const Endpoint &endpoint, const Options &options, LostConsumers &lost)
    : connection_(connect(target, endpoint, options.longest_silence)), queue_(options.queue),
      subject_("queue \"" + options.queue + "\""), prefetch_(options.prefetch), max_size_(target.max_message_size),
      lost_(lost), silence_limit_(silence_limit_of(state(), target)),
      dead_letters_(state(), {queue_}, target.dead_letters, [this](amqp_method_number_t id, void *fields, std::size_t) {
          require_ok(amqp_send_method(state(), DeadLetterWatch::channel, id, fields));
          return true;
      })
{
    limit_rpc(state(), std::chrono::steady_clock::now() + target.connect_timeout);
    require_sole_use(target.url.vhost);
    amqp_basic_qos(state(), channel, 0, options.prefetch, 0);
    require_reply();
    subscribe();
}

AmqpConsumer::~AmqpConsumer()
{
    // Unlike closing the connection, closing the channel waits for the last acknowledgements.
    limit_rpc(state(), std::chrono::steady_clock::now() + unsubscribe_limit);
    if (socket() < 0 || amqp_channel_close(state(), channel, AMQP_REPLY_SUCCESS).reply_type != AMQP_RESPONSE_NORMAL)
        return;
    lost_.unsubscribed();
    limit_rpc(state(), std::chrono::steady_clock::now() + goodbye_limit);
    (void)amqp_connection_close(state(), AMQP_REPLY_SUCCESS);
}

// RabbitMQ 4.2.6 and 4.3.0 require the configure permission for this, whereas consuming needs only read.
std::optional<std::uint32_t> AmqpConsumer::count_consumers()
{
    const auto *found =
        amqp_queue_declare(state(), channel, as_bytes(queue_), 1 /* passive */, 0, 0, 0, amqp_empty_table);
    try {
        require_reply();
        return found->consumer_count;
    } catch (const Error &error) {
        if (error.reply_code() != AMQP_ACCESS_REFUSED)
            throw;
    }
    amqp_channel_close_ok_t closed{};
    require_ok(amqp_send_method(state(), channel, AMQP_CHANNEL_CLOSE_OK_METHOD, &closed));
    amqp_channel_open(state(), channel);
    require_reply();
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
        throw LostConsumerRemains(Error::Kind::leased, subject_ + " may still have the consumer of a lost connection");
}

void AmqpConsumer::subscribe()
{
    // This priority is the default, and only a stream refuses the argument. A stream would skip the messages that
    // arrive while the inbox is not connected.
    amqp_table_entry_t priority{.key = as_bytes("x-priority"), .value = {.kind = AMQP_FIELD_KIND_I32}};
    // Where the count leaves a doubt, a classic queue settles it. Quorum queues ignore the flag.
    const amqp_boolean_t exclusive = earlier_consumers_ == 0U ? 0 : 1;
    note_traffic(); // a request without an answer may have taken effect
    amqp_basic_consume(state(), channel, as_bytes(queue_), as_bytes(consumer_tag), 0, 0, exclusive, {1, &priority});
    try {
        require_reply();
    } catch (const Error &error) {
        if (error.reply_code() == 0 || amqp_get_rpc_reply(state()).reply.id != AMQP_CHANNEL_CLOSE_METHOD)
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
    amqp_queue_declare_t request{.queue = as_bytes(queue_), .passive = 1};
    require_ok(amqp_send_method(state(), channel, AMQP_QUEUE_DECLARE_METHOD, &request));
}

// Called when all that has arrived is read. The counts show when a lost consumer goes, or another one comes. On a
// connection without heartbeats, only their absence reveals a frozen node, whose kernel still answers TCP keepalive.
void AmqpConsumer::watch_queue()
{
    const auto now = std::chrono::steady_clock::now();
    if (!earlier_consumers_)
        note_traffic(); // there may be only heartbeats, which librabbitmq hides
    if (awaits_counts_ && amqp_get_heartbeat(state()) == 0 &&
        now > std::max(counts_asked_at_ + silence_limit_, lost_.timeout_at()))
        throw Error(Error::Kind::lost, "connection to the broker lost: it stopped answering");
    if (now - counts_asked_at_ >= count_interval)
        ask_for_counts(false);
    dead_letters_.ask(now);
}

void AmqpConsumer::require_reply() const
{
    const amqp_rpc_reply_t reply = amqp_get_rpc_reply(state());
    if (reply.reply_type == AMQP_RESPONSE_SERVER_EXCEPTION)
        throw_refused(subject_, reply.reply);
    if (reply.reply_type != AMQP_RESPONSE_NORMAL)
        throw_lost(reply.library_error);
}

std::optional<Incoming> AmqpConsumer::receive()
{
    const timeval no_time{0, 0};
    for (amqp_frame_t frame;;) {
        amqp_maybe_release_buffers(state());
        const int status = amqp_simple_wait_frame_noblock(state(), &frame, &no_time);
        if (status == AMQP_STATUS_TIMEOUT) {
            watch_queue();
            return std::nullopt;
        }
        require_ok(status);
        note_traffic();
        if (!dead_letters_.take(frame) && completes_message(frame)) {
            ++unacknowledged_;
            queue_empty_ = false;
            first_asked_at_.reset();
            return std::exchange(partial_, {});
        }
    }
}

bool AmqpConsumer::completes_message(const amqp_frame_t &frame)
{
    switch (frame.frame_type) {
    case AMQP_FRAME_METHOD:
        on_method(frame.payload.method);
        return false;
    case AMQP_FRAME_HEADER:
        copy_properties(*static_cast<const amqp_basic_properties_t *>(frame.payload.properties.decoded), partial_);
        missing_ = partial_.size = frame.payload.properties.body_size;
        return missing_ == 0;
    case AMQP_FRAME_BODY: {
        const std::string_view fragment = as_view(frame.payload.body_fragment);
        if (fragment.size() > missing_)
            throw Error(Error::Kind::lost, "broker sent a body frame that was not expected");
        const std::size_t kept = partial_.size > max_size_ ? std::min(max_size_, oversized_excerpt) : partial_.size;
        partial_.body += fragment.substr(0, kept - partial_.body.size());
        missing_ -= fragment.size();
        return missing_ == 0;
    }
    default:
        return false;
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
    partial_ = {.tag = deliver.delivery_tag,
                .redelivered = deliver.redelivered != 0,
                .routing_key = std::string(as_view(deliver.routing_key))};
}

void AmqpConsumer::cancel()
{
    amqp_basic_cancel_t request{.consumer_tag = as_bytes(consumer_tag)};
    if (!std::exchange(cancel_sent_, true))
        require_ok(amqp_send_method(state(), channel, AMQP_BASIC_CANCEL_METHOD, &request));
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

void AmqpConsumer::send_heartbeat()
{
    const amqp_frame_t heartbeat{.frame_type = AMQP_FRAME_HEARTBEAT};
    require_ok(amqp_send_frame(state(), &heartbeat));
    note_traffic();
}

void AmqpConsumer::acknowledge(std::span<const Receipt> receipts)
{
    unacknowledged_ -= receipts.size();
    std::uint64_t newest = 0;
    for (const Receipt &receipt : receipts)
        if (receipt.rejected)
            require_ok(amqp_basic_reject(state(), channel, receipt.tag, 0 /* requeue */));
        else
            newest = receipt.tag;
    if (newest != 0)
        require_ok(amqp_basic_ack(state(), channel, newest, 1 /* multiple */));
}

} // namespace outbox::transport
