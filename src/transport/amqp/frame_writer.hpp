// Writes frames in bursts. librabbitmq makes a system call per frame, which would be a third of a busy lane's CPU time.
//
// Without TLS, whole frames are collected and sent at once, so the library's heartbeats can go between any two sends.
// With TLS only the library can write; the socket is then corked for the burst.
#pragma once

#include "transport/amqp/rabbitmq_c.hpp"

#include <cstddef>
#include <string>

namespace outbox::transport {

class FrameWriter {
  public:
    FrameWriter(amqp_connection_state_t connection, bool tls) : connection_(connection), tls_(tls) {}

    // The encoded frame has at most `size` bytes, for which the socket must have room. Throws Error.
    void add(const amqp_frame_t &frame, std::size_t size);
    // A failure shuts the socket down, so that the next read reports it.
    void flush() noexcept;

  private:
    void cork(bool on);

    amqp_connection_state_t connection_;
    bool tls_;
    bool corked_ = false;
    std::string buffer_;
};

} // namespace outbox::transport
