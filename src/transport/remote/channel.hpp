// Frames over a stream socket, which it never waits for. A frame is its size, its type and its values.
#pragma once

#include "transport/remote/protocol.hpp"

namespace outbox::transport::remote {

struct Frame {
    FrameType type;
    Decoder values; // valid until the channel's next read()
};

class Channel {
  public:
    static constexpr std::size_t burst_size = 65'536; // what one read() takes, unless a frame is larger

    // It does not own the socket. max_frame_size limits the frames that arrive.
    Channel(int socket, std::size_t max_frame_size) : socket_(socket), max_frame_size_(max_frame_size) {}

    template <typename... Values>
    void put(FrameType type, const Values &...values)
    {
        const std::size_t start = output_.size();
        TextWriter writer(output_);
        Encoder{writer}(FrameSize{}, type, values...);
        writer.flush();
        const FrameSize size = output_.size() - start - sizeof(FrameSize);
        std::memcpy(&output_[start], &size, sizeof size);
        largest_output_ = std::max<std::size_t>(largest_output_, size);
    }

    // Writes what the socket takes. If the other side is gone, read() says so after its last frames.
    void write();

    enum class Input : std::uint8_t { none, some, closed };
    // Requires that next() has returned all complete frames.
    Input read();
    // Throws InvalidFrame.
    std::optional<Frame> next();

    int socket() const { return socket_; }
    std::size_t unwritten() const { return output_.size() - written_; }
    std::size_t largest_output() const { return largest_output_; }

  private:
    using FrameSize = std::uint64_t;

    // With its header. 0: that is incomplete.
    std::size_t next_frame_size() const;

    int socket_;
    std::size_t max_frame_size_;
    std::string output_;
    std::size_t written_ = 0;
    std::size_t largest_output_ = 0;
    std::vector<char> input_;
    std::string_view unread_; // in input_
};

} // namespace outbox::transport::remote
