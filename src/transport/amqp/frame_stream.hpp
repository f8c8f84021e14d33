// The frames of one AMQP connection, with its heartbeats. Only call() and await() wait for the broker.
//
// librabbitmq encodes and decodes the methods, but gets no socket. Its own reader refuses a header frame above the
// negotiated size, which RabbitMQ does send. Up to 0.11 at least, it also overruns a buffer when it reads again after
// that, reads beyond a frame that is too short, and follows nested tables without a limit. Its writer waits without a
// limit, and makes a system call for each frame.
#pragma once

#include "transport/amqp/rabbitmq_c.hpp"
#include "transport/byte_stream.hpp"

#include <exception>
#include <vector>

namespace outbox::transport {

// Bytes of a frame around its payload.
inline constexpr std::size_t frame_overhead = 8;

// The peer has sent something that AMQP does not allow.
class BadFrame : public Error {
  public:
    explicit BadFrame(const std::string &what) : Error(Kind::lost, "broker sent " + what) {}
};

// Reads big-endian numbers and strings. Throws BadFrame at the end of the bytes.
class WireReader {
  public:
    explicit WireReader(std::string_view bytes) : rest_(bytes) {}

    std::string_view take(std::size_t size)
    {
        if (size > rest_.size())
            throw BadFrame("a frame that is too short");
        return std::exchange(rest_, rest_.substr(size)).substr(0, size);
    }
    template <typename Number>
    Number number()
    {
        std::uint64_t value = 0;
        for (const char byte : take(sizeof(Number)))
            value = value << 8U | static_cast<unsigned char>(byte);
        return static_cast<Number>(value);
    }
    std::string_view short_string() { return take(number<std::uint8_t>()); }
    std::string_view long_string() { return take(number<std::uint32_t>()); } // a table or an array has this form too
    std::string_view rest() const { return rest_; }

  private:
    std::string_view rest_;
};

// It is valid until the stream reads again.
struct AmqpFrame {
    std::uint8_t type = 0; // a method, a header or a body
    amqp_channel_t channel = 0;
    amqp_method_t method{};     // its ID is 0 in other frames
    std::string_view payload{}; // of a header above largest_frame, only the part before its properties
};

template <typename Fields>
const Fields &fields_of(const amqp_method_t &method)
{
    return *static_cast<const Fields *>(method.decoded);
}

class FrameStream {
  public:
    using Time = std::chrono::steady_clock::time_point;
    struct Tuning {
        std::uint16_t channel_max = 0;
        std::size_t frame_max = 131'072; // of the frames that are sent
        std::chrono::seconds heartbeat{0};
    };
    static constexpr std::size_t largest_frame = std::size_t{1} << 20;

    // Begins with the protocol header.
    explicit FrameStream(std::unique_ptr<ByteStream> bytes);
    ~FrameStream();
    FrameStream(const FrameStream &) = delete;
    FrameStream &operator=(const FrameStream &) = delete;

    void tune(const Tuning &tuning) { tuning_ = tuning; }
    const Tuning &tuning() const { return tuning_; }
    int socket() const { return bytes_->socket(); }

    // These add a frame to the output. `room` is at least the size of its payload. They throw Error.
    template <typename Fields>
    void add_method(amqp_channel_t channel, amqp_method_number_t id, Fields fields, std::size_t room = usual_room)
    {
        encode_method(channel, id, &fields, room);
    }
    void add_header(amqp_channel_t channel, std::uint64_t body_size, amqp_basic_properties_t &properties,
                    std::size_t room);
    void add_body(amqp_channel_t channel, std::string_view part);

    // Writes what the socket takes. next() reports a failure, after the frames that have arrived before it.
    void flush() noexcept;
    // Also sends a heartbeat if one is due. Call this or next() about twice a second.
    void keep_alive() noexcept;
    // False: enough output waits for the socket.
    bool has_room();
    bool wants_write() const { return !output_.empty(); }

    // The next frame, if all of it has arrived. Throws Error, and from then on throws the same again without reading.
    std::optional<AmqpFrame> next();
    // next() has bytes that the socket no longer announces.
    bool has_input() const { return !unread_.empty() || !notice_.empty(); }

    // Waits for the method `wanted`, or for one that closes the channel or the connection. Returns nothing at the
    // deadline. It drops all other frames, except that next() still gets the last notice of a blocked connection.
    std::optional<amqp_method_t> await(amqp_channel_t channel, amqp_method_number_t wanted, Time deadline);
    // Sends a request, and awaits its reply, which has the next number.
    template <typename Fields>
    std::optional<amqp_method_t> call(amqp_channel_t channel, amqp_method_number_t id, Fields fields, Time deadline)
    {
        encode_method(channel, id, &fields, tuning_.frame_max - frame_overhead);
        return await(channel, id + 1, deadline);
    }
    // Closes a channel, or with 0 the connection. Returns whether the broker has confirmed that.
    bool close(amqp_channel_t channel, std::chrono::milliseconds limit) noexcept;

  private:
    static constexpr std::size_t usual_room = 320; // a method with one name

    void encode_method(amqp_channel_t channel, amqp_method_number_t id, void *fields, std::size_t room);
    template <typename Encode>
    void add(std::uint8_t type, amqp_channel_t channel, std::size_t room, Encode encode);
    std::optional<AmqpFrame> read_frame();
    std::optional<AmqpFrame> cut_frame();
    AmqpFrame decoded(AmqpFrame frame);
    bool read();

    std::unique_ptr<ByteStream> bytes_;
    Tuning tuning_;
    std::string output_;
    std::vector<char> input_;
    std::span<char> unread_;  // in input_
    std::size_t dropped_ = 0; // of the header that is too large
    std::string notice_;      // a method's payload
    std::string returned_notice_;
    amqp_pool_t pool_{};
    Time wrote_at_ = Time::clock::now();
    Time heard_at_ = wrote_at_;
    std::exception_ptr write_error_;
    std::exception_ptr error_;
};

} // namespace outbox::transport
