// librabbitmq's headers (they moved in 0.12), and its byte strings.
#pragma once

#include <string>
#include <string_view>

#if __has_include(<rabbitmq-c/amqp.h>)
#include <rabbitmq-c/amqp.h>
#include <rabbitmq-c/framing.h>
#else
#include <amqp.h>
#include <amqp_framing.h>
#endif

namespace outbox::transport {

// Of everything but the watches over queues (queue_watch.hpp, dead_letter_watch.hpp), which have their own.
inline constexpr amqp_channel_t publish_channel = 1;

// librabbitmq only reads from what it is given to send; its type has no const.
inline amqp_bytes_t as_bytes(std::string_view text)
{
    return {text.size(), const_cast<char *>(text.data())};
}

inline std::string_view as_view(amqp_bytes_t bytes)
{
    return {static_cast<const char *>(bytes.bytes), bytes.len};
}

} // namespace outbox::transport
