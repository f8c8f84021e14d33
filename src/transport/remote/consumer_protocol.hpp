// The values of the frames between an inbox and its sender. protocol.hpp lists the frames.
#pragma once

#include "base/lost_consumers.hpp"
#include "transport/amqp/target.hpp"
#include "transport/incoming.hpp"
#include "transport/remote/protocol.hpp"

namespace outbox::transport::remote {

struct ConsumerTarget {
    Target target;
    Endpoint endpoint;
    std::string queue;
    std::uint16_t prefetch = 0;
};

// What AmqpConsumer says of itself. It holds for the deliveries that were sent before it.
struct ConsumerState {
    // These two outlast the sender, in the inbox's shared memory.
    LostConsumers lost;
    DeadLetterQueues dead_letters;
    std::optional<std::uint32_t> earlier_consumers{};
    bool has_partial_message = false;
    bool is_cancelled = false;
    bool is_drained = false;

    bool operator==(const ConsumerState &) const = default;
};

// A consumer has no exchange, no lease and no watched queues.
template <>
struct Layout<ConsumerTarget> {
    static auto of(auto &consumer)
    {
        auto &[target, endpoint, queue, prefetch] = consumer;
        auto &url = target.url;
        return std::tie(url.user, url.password, url.vhost, url.tls, url.parameters.external_login, url.user_is_secret,
                        target.tls, target.connection_name, target.heartbeat, target.connect_timeout,
                        target.max_message_size, endpoint, queue, prefetch);
    }
};

template <>
struct Layout<ConsumerState> {
    static auto of(auto &state)
    {
        auto &[lost, dead_letters, earlier_consumers, has_partial_message, is_cancelled, is_drained] = state;
        return std::tie(lost, dead_letters, earlier_consumers, has_partial_message, is_cancelled, is_drained);
    }
};

template <>
struct Layout<LostConsumers> {
    static auto of(auto &lost) { return LostConsumers::members_of(lost); }
};

template <>
struct Layout<DeadLetterQueue> {
    static auto of(auto &queue)
    {
        auto &[key, messages, refusals, seen_at, ask_at] = queue;
        return std::tie(key, messages, refusals, seen_at, ask_at);
    }
};

template <>
struct Layout<Incoming> {
    static auto of(auto &message)
    {
        auto &[tag, again, route, id, type, content, encoding, time, headers, lacks_properties, size, body] = message;
        return std::tie(tag, again, route, id, type, content, encoding, time, headers, lacks_properties, size, body);
    }
};

template <>
struct Layout<Receipt> {
    static auto of(auto &receipt)
    {
        auto &[tag, rejected] = receipt;
        return std::tie(tag, rejected);
    }
};

} // namespace outbox::transport::remote
