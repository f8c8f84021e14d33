// A nonblocking TCP connection, with or without TLS, for protocols whose library gets no socket.
#pragma once

#include "transport/endpoint.hpp"
#include "transport/error.hpp"
#include "transport/tls.hpp"

#include <chrono>
#include <memory>
#include <optional>
#include <span>

namespace outbox::transport {

class ConnectionEnded : public Error {
  public:
    explicit ConnectionEnded(const std::string &reason, Kind kind = Kind::hung_up)
        : Error(kind, "connection to the broker lost: " + reason), reason_(reason)
    {
    }
    const std::string &reason() const { return reason_; }

  private:
    std::string reason_;
};

class ByteStream {
  public:
    using Deadline = std::chrono::steady_clock::time_point;
    virtual ~ByteStream() = default;

    // Both return the number of bytes, or 0 if they would block. They throw ConnectionEnded.
    virtual std::size_t read(std::span<char> buffer) = 0;
    virtual std::size_t write(std::span<const char> bytes) = 0;

    // For handshakes: blocks until the socket is ready. Throws Error::Kind::unreachable at the deadline.
    virtual void wait(bool for_write, Deadline deadline) const = 0;
    virtual int socket() const = 0;
};

// Throws Error.
std::unique_ptr<ByteStream> open_stream(const Endpoint &endpoint, const std::optional<Tls> &tls,
                                        ByteStream::Deadline deadline);

} // namespace outbox::transport
