#include "transport/amqp/amqp_consumer.hpp"

#include <algorithm>
#include <utility>

namespace outbox::transport {

namespace {

constexpr amqp_channel_t channel = publish_channel;
constexpr std::size_t oversized_excerpt = 65'536;
constexpr std::chrono::milliseconds goodbye_limit{200};

void require_ok(int status)
{
    if (status != AMQP_STATUS_OK)
        throw_lost(status);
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
    if (properties._flags & AMQP_BASIC_TIMESTAMP_FLAG)
        message.timestamp = properties.timestamp;
    if (properties._flags & AMQP_BASIC_HEADERS_FLAG)
        for (const amqp_table_entry_t &entry : std::span(properties.headers.entries, properties.headers.num_entries))
            if (auto text = text_of(entry.value))
                message.headers.emplace_back(as_view(entry.key), std::move(*text));
}

} // namespace

AmqpConsumer::AmqpConsumer(const Target &target, const Endpoint &endpoint, const std::string &queue)
    : connection_(open_session(target, endpoint).connection), subject_("queue \"" + queue + "\""),
      max_size_(target.max_message_size)
{
    limit_rpc(state(), std::chrono::steady_clock::now() + target.connect_timeout);
    const auto *found =
        amqp_queue_declare(state(), channel, as_bytes(queue), 1 /* passive */, 0, 0, 0, amqp_empty_table);
    require_reply();
    // A broken connection of ours may still hold older messages, which newer ones must not overtake. Quorum queues
    // ignore the exclusive flag.
    if (found->consumer_count > 0)
        throw Error(Error::Kind::leased, subject_ + " has another consumer");
    amqp_basic_qos(state(), channel, 0, prefetch, 0);
    require_reply();
    amqp_basic_consume(state(), channel, as_bytes(queue), amqp_empty_bytes, 0, 0, 0, amqp_empty_table);
    require_reply();
}

AmqpConsumer::~AmqpConsumer()
{
    // Unlike closing the connection, closing the channel waits for the last acknowledgements.
    limit_rpc(state(), std::chrono::steady_clock::now() + goodbye_limit);
    if (socket() >= 0 && amqp_channel_close(state(), channel, AMQP_REPLY_SUCCESS).reply_type == AMQP_RESPONSE_NORMAL)
        (void)amqp_connection_close(state(), AMQP_REPLY_SUCCESS);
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
        if (status == AMQP_STATUS_TIMEOUT)
            return std::nullopt;
        require_ok(status);
        if (completes_message(frame))
            return std::exchange(partial_, {});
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
    if (method.id == AMQP_CHANNEL_CLOSE_METHOD || method.id == AMQP_CONNECTION_CLOSE_METHOD)
        throw_refused(subject_, method);
    if (method.id != AMQP_BASIC_DELIVER_METHOD)
        return;
    const auto &deliver = *static_cast<const amqp_basic_deliver_t *>(method.decoded);
    partial_ = {.tag = deliver.delivery_tag, .routing_key = std::string(as_view(deliver.routing_key))};
}

void AmqpConsumer::send_heartbeat()
{
    const amqp_frame_t heartbeat{.frame_type = AMQP_FRAME_HEARTBEAT};
    require_ok(amqp_send_frame(state(), &heartbeat));
}

void AmqpConsumer::acknowledge(std::span<const Receipt> receipts)
{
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
