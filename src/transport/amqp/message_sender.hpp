// Sends one message at a time, frame by frame (method, header, body ...), without ever waiting.
//
// Frames are added only while the stream has room; how far the message got is remembered for the next try.
#pragma once

#include "transport/amqp/amqp_content.hpp"
#include "transport/amqp/frame_stream.hpp"
#include "transport/message.hpp"

#include <cstddef>
#include <string>

namespace outbox::transport {

class MessageSender {
  public:
    // The stream must outlive the sender.
    MessageSender(FrameStream &stream, std::string exchange) : stream_(stream), exchange_(std::move(exchange)) {}

    bool half_sent() const { return !body_left_.empty(); }
    // True if a message can be begun: none is half sent, and the socket takes more.
    bool ready() { return !half_sent() && stream_.has_room(); }

    // Sends the message, or its beginning. It must stay where it is until half_sent() is false.
    void begin(const Message &message);
    // Sends what is left, as far as the socket takes it.
    void send_on();

  private:
    FrameStream &stream_;
    std::string exchange_;
    ContentHeader content_;
    std::string_view body_left_;
};

} // namespace outbox::transport
