#include "transport/amqp/message_sender.hpp"

namespace outbox::transport {

void MessageSender::begin(const Message &message)
{
    constexpr std::size_t ids_ticket_lengths_bits = 4 + 2 + 2 + 1;
    stream_.add_method(publish_channel, AMQP_BASIC_PUBLISH_METHOD,
                       amqp_basic_publish_t{.exchange = as_bytes(exchange_),
                                            .routing_key = as_bytes(message.routing_key),
                                            .mandatory = 1},
                       ids_ticket_lengths_bits + exchange_.size() + message.routing_key.size());
    stream_.add_header(publish_channel, message.body.size(), content_.fill(message),
                       header_frame_size(message) - frame_overhead);
    body_left_ = message.body;
    send_on();
}

void MessageSender::send_on()
{
    while (half_sent() && stream_.has_room()) {
        const std::string_view part = body_left_.substr(0, stream_.tuning().frame_max - frame_overhead);
        stream_.add_body(publish_channel, part);
        body_left_.remove_prefix(part.size());
    }
}

} // namespace outbox::transport
