#include "relay/flow/pooled_message.hpp"

#include <array>

namespace outbox::relay {

namespace {

using transport::Message;

// One wave of confirms can free all messages in flight, and the next reads need as many.
constexpr std::size_t max_spares = 4096;
// Allocating a larger message costs little compared with sending it.
constexpr std::size_t max_spare_size = 5000;

// Plain data, so that it outlives every claim when the process exits.
std::array<Message *, max_spares> spares;
std::size_t spare_count = 0;

std::size_t size_of(const Message &message)
{
    std::size_t size = message.body.capacity() + message.routing_key.capacity() + message.type.capacity() +
                       (message.key ? message.key->capacity() : 0);
    size += message.headers.capacity() * sizeof(message.headers.front());
    for (const auto &[name, value] : message.headers) {
        const auto *text = std::get_if<std::string>(&value);
        size += name.capacity() + (text != nullptr ? text->capacity() : 0);
    }
    return size;
}

} // namespace

const Message PooledMessage::empty;

PooledMessage PooledMessage::reuse()
{
    PooledMessage pooled;
    pooled.message_.reset(spare_count > 0 ? spares[--spare_count] : new Message);
    return pooled;
}

void PooledMessage::Recycler::operator()(Message *message) const noexcept
{
    if (spare_count < max_spares && size_of(*message) <= max_spare_size)
        spares[spare_count++] = message;
    else
        delete message;
}

} // namespace outbox::relay
