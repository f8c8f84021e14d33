#include "transport/amqp/frame_writer.hpp"

#include "transport/amqp/amqp_session.hpp"

#include <cerrno>
#include <utility>

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>

namespace outbox::transport {

namespace {

constexpr std::size_t frame_header_size = 7;
constexpr int stall_limit = 1000; // milliseconds

char *put_big_endian(char *out, std::uint64_t value, int bytes)
{
    while (bytes-- > 0)
        *out++ = static_cast<char>(value >> (8 * bytes));
    return out;
}

// Returns the end of the payload.
char *encode_payload(const amqp_frame_t &frame, char *out, const char *limit)
{
    const auto rest = [&] { return amqp_bytes_t{static_cast<std::size_t>(limit - out), out}; };
    int size = 0;
    if (frame.frame_type == AMQP_FRAME_METHOD) {
        out = put_big_endian(out, frame.payload.method.id, 4);
        size = amqp_encode_method(frame.payload.method.id, frame.payload.method.decoded, rest());
    } else if (frame.frame_type == AMQP_FRAME_HEADER) {
        const auto &header = frame.payload.properties;
        out = put_big_endian(out, header.class_id, 2);
        out = put_big_endian(out, 0, 2); // weight
        out = put_big_endian(out, header.body_size, 8);
        size = amqp_encode_properties(header.class_id, header.decoded, rest());
    } else {
        size = static_cast<int>(as_view(frame.payload.body_fragment).copy(out, rest().len));
    }
    if (size < 0)
        throw_lost(size);
    return out + size;
}

bool send_all(int socket, std::string_view bytes)
{
    while (!bytes.empty()) {
        const ssize_t sent = ::send(socket, bytes.data(), bytes.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
        pollfd writable{socket, POLLOUT, 0};
        if (sent >= 0)
            bytes.remove_prefix(static_cast<std::size_t>(sent));
        else if (errno != EAGAIN ||
                 ::poll(&writable, 1, stall_limit) <= 0) // full only if the kernel is short of memory
            return false;
    }
    return true;
}

} // namespace

void FrameWriter::add(const amqp_frame_t &frame, std::size_t size)
{
    if (tls_) {
        cork(true);
        if (const int status = amqp_send_frame(connection_, &frame); status != AMQP_STATUS_OK)
            throw_lost(status);
        return;
    }
    buffer_.append(size, '\0');
    char *start = &buffer_[buffer_.size() - size];
    char *end = encode_payload(frame, start + frame_header_size, &buffer_.back());
    const std::size_t payload_size = static_cast<std::size_t>(end - start) - frame_header_size;
    start = put_big_endian(start, frame.frame_type, 1);
    start = put_big_endian(start, frame.channel, 2);
    put_big_endian(start, payload_size, 4);
    end = put_big_endian(end, AMQP_FRAME_END, 1);
    buffer_.resize(static_cast<std::size_t>(end - buffer_.data()));
}

void FrameWriter::flush() noexcept
{
    cork(false);
    if (const int socket = amqp_get_sockfd(connection_); !send_all(socket, buffer_))
        ::shutdown(socket, SHUT_RDWR);
    buffer_.clear();
}

void FrameWriter::cork(bool on)
{
    const int value = on ? 1 : 0;
    if (std::exchange(corked_, on) != on) // a failure only makes the packets smaller
        static_cast<void>(setsockopt(amqp_get_sockfd(connection_), IPPROTO_TCP, TCP_CORK, &value, sizeof value));
}

} // namespace outbox::transport
