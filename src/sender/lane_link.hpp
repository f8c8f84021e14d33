// The sender's end of the connection to its lane.
#pragma once

#include "transport/remote/channel.hpp"

namespace outbox::sender {

using transport::Clock;
using transport::remote::Frame;
using transport::remote::FrameType;

// The lane has closed the socket. It is no std::exception, so that no module takes it for an error of its own.
struct LaneGone {};

// The text, cut to what the lane accepts.
inline std::string_view clipped(std::string_view text)
{
    return text.substr(0, transport::remote::max_text_size);
}

// All functions that read throw LaneGone.
class LaneLink {
  public:
    explicit LaneLink(int socket);

    template <typename... Values>
    void put(FrameType type, const Values &...values)
    {
        channel_.put(type, values...);
    }

    // What the module waits for.
    struct Interest {
        int socket = -1;
        bool wants_write = false;
        Clock::time_point deadline = Clock::time_point::max();
        bool ends_when_written = false; // it has more to write then
    };
    // Writes what is pending, or a heartbeat if one is due, and waits until there may be work. Returns whether the
    // module's socket is ready.
    bool wait(const Interest &interest);
    std::size_t unwritten() const { return channel_.unwritten(); }
    void flush() { channel_.write(); }
    // For a client library that is busy for long, but still makes progress.
    void beat() noexcept;
    // A frame that has arrived. It is valid until the next wait.
    std::optional<Frame> next() { return channel_.next(); }
    // Blocks. It sends no heartbeat, so the lane notices a module that hangs while it connects.
    Frame await_frame();
    // Blocks until all frames are written, or the lane is gone.
    void finish();

  private:
    bool poll(const Interest &interest);

    transport::remote::Channel channel_;
    Clock::time_point spoke_at_ = Clock::now();
};

} // namespace outbox::sender
