#include "transport/amqp/frame_stream.hpp"

#include "transport/addresses.hpp"
#include "transport/waiting_socket.hpp"

#include <cstring>

#include <poll.h>

namespace outbox::transport {

namespace {

constexpr std::string_view protocol_header{"AMQP\0\0\x09\x01", 8};
constexpr std::size_t frame_start = 7;    // type, channel and size
constexpr std::size_t content_start = 12; // class, weight and the size of the body
constexpr std::size_t burst_size = 131'072;
constexpr std::size_t least_read = 65'536; // more than a TLS record, of which OpenSSL would keep the rest unannounced
// A broker's largest method is its greeting, of about 600 bytes. This limit also bounds librabbitmq's recursion.
constexpr std::size_t largest_method = 8192;
constexpr std::size_t pool_page = 1024;

char *put_big_endian(char *out, std::uint64_t value, int bytes)
{
    while (bytes-- > 0)
        *out++ = static_cast<char>(value >> (8 * bytes));
    return out;
}

// For the result of one of librabbitmq's encoders.
std::size_t encoded_size(int result)
{
    if (result < 0)
        throw Error(Error::Kind::closed, std::string("could not encode a request: ") + amqp_error_string2(result));
    return static_cast<std::size_t>(result);
}

bool is_acceptable(std::uint8_t type, std::size_t size)
{
    switch (type) {
    case AMQP_FRAME_METHOD:
        return size <= largest_method;
    case AMQP_FRAME_HEADER:
        return true;
    case AMQP_FRAME_BODY:
    case AMQP_FRAME_HEARTBEAT:
        return size <= FrameStream::largest_frame;
    default:
        return false;
    }
}

} // namespace

FrameStream::FrameStream(std::unique_ptr<ByteStream> bytes) : bytes_(std::move(bytes)), output_(protocol_header)
{
    init_amqp_pool(&pool_, pool_page);
}

FrameStream::~FrameStream()
{
    empty_amqp_pool(&pool_);
}

// encode(start) writes the payload, and returns its size.
template <typename Encode>
void FrameStream::add(std::uint8_t type, amqp_channel_t channel, std::size_t room, Encode encode)
{
    const std::size_t before = output_.size();
    output_.append(room + frame_overhead, '\0');
    char *payload = &output_[before + frame_start];
    std::size_t size = 0;
    try {
        size = encode(payload);
    } catch (...) {
        output_.resize(before);
        throw;
    }
    put_big_endian(put_big_endian(put_big_endian(&output_[before], type, 1), channel, 2), size, 4);
    put_big_endian(payload + size, AMQP_FRAME_END, 1);
    output_.resize(before + size + frame_overhead);
}

void FrameStream::encode_method(amqp_channel_t channel, amqp_method_number_t id, void *fields, std::size_t room)
{
    add(AMQP_FRAME_METHOD, channel, room, [&](char *out) {
        return sizeof id + encoded_size(amqp_encode_method(id, fields, {room - sizeof id, put_big_endian(out, id, 4)}));
    });
}

void FrameStream::add_header(amqp_channel_t channel, std::uint64_t body_size, amqp_basic_properties_t &properties,
                             std::size_t room)
{
    add(AMQP_FRAME_HEADER, channel, room, [&](char *out) {
        out = put_big_endian(put_big_endian(put_big_endian(out, AMQP_BASIC_CLASS, 2), 0, 2), body_size, 8);
        return content_start +
               encoded_size(amqp_encode_properties(AMQP_BASIC_CLASS, &properties, {room - content_start, out}));
    });
}

void FrameStream::add_body(amqp_channel_t channel, std::string_view part)
{
    add(AMQP_FRAME_BODY, channel, part.size(), [&](char *out) { return part.copy(out, part.size()); });
}

void FrameStream::flush() noexcept
{
    std::size_t written = 0;
    try {
        while (written < output_.size() && !write_error_) {
            const std::size_t count = bytes_->write(std::span(output_).subspan(written));
            if (count == 0)
                break;
            written += count;
        }
    } catch (...) {
        write_error_ = std::current_exception();
    }
    output_.erase(0, write_error_ ? output_.size() : written);
}

// A heartbeat after each half interval, whatever else was sent, spares a look at the clock for each write.
void FrameStream::keep_alive() noexcept
{
    const std::chrono::milliseconds interval = tuning_.heartbeat;
    if (const Time now = Time::clock::now(); interval.count() > 0 && now - wrote_at_ >= interval / 2) {
        wrote_at_ = now;
        if (output_.empty()) // this fits into the string itself, and so cannot throw
            add(AMQP_FRAME_HEARTBEAT, 0, 0, [](char *) { return std::size_t{0}; });
    }
    flush();
}

bool FrameStream::has_room()
{
    if (output_.size() >= burst_size)
        flush();
    return output_.size() < burst_size;
}

// Returns whether anything has arrived.
bool FrameStream::read()
{
    const std::size_t kept = unread_.size();
    if (kept > 0 && unread_.data() != input_.data())
        std::memmove(input_.data(), unread_.data(), kept);
    if (input_.size() < kept + least_read)
        input_.resize(kept + 2 * least_read);
    unread_ = std::span(input_).first(kept);
    const std::size_t count = bytes_->read(std::span(input_).subspan(kept));
    unread_ = std::span(input_).first(kept + count);
    const Time now = Time::clock::now();
    if (count > 0)
        heard_at_ = now;
    else if (write_error_)
        std::rethrow_exception(write_error_);
    else if (tuning_.heartbeat.count() > 0 && now - heard_at_ > 2 * tuning_.heartbeat)
        throw Error(Error::Kind::lost, "connection to the broker lost: its heartbeats stopped");
    if (2 * (now - wrote_at_) >= tuning_.heartbeat)
        keep_alive();
    return count > 0;
}

// Takes the first frame off the input, if it is complete.
std::optional<AmqpFrame> FrameStream::cut_frame()
{
    if (unread_.size() < frame_start)
        return std::nullopt;
    WireReader start({unread_.data(), frame_start});
    AmqpFrame frame{.type = start.number<std::uint8_t>(), .channel = start.number<amqp_channel_t>()};
    const std::size_t size = start.number<std::uint32_t>();
    if (!is_acceptable(frame.type, size))
        throw BadFrame("an invalid frame");
    const std::size_t kept = size <= largest_frame ? size : content_start;
    const std::size_t end = frame_start + kept;
    // The bytes that are kept move over those that are dropped, so a header of any size takes little memory.
    if (const std::size_t excess = std::min(unread_.size() - std::min(unread_.size(), end), size - kept - dropped_)) {
        std::memmove(&unread_[excess], unread_.data(), end);
        unread_ = unread_.subspan(excess);
        dropped_ += excess;
    }
    if (unread_.size() <= end)
        return std::nullopt;
    if (static_cast<unsigned char>(unread_[end]) != AMQP_FRAME_END)
        throw BadFrame("an invalid frame");
    frame.payload = {&unread_[frame_start], kept};
    unread_ = unread_.subspan(end + 1);
    dropped_ = 0;
    return frame;
}

AmqpFrame FrameStream::decoded(AmqpFrame frame)
{
    if (frame.type != AMQP_FRAME_METHOD)
        return frame;
    WireReader payload(frame.payload);
    frame.method.id = payload.number<amqp_method_number_t>();
    recycle_amqp_pool(&pool_);
    if (amqp_decode_method(frame.method.id, &pool_, as_bytes(payload.rest()), &frame.method.decoded) < 0)
        throw BadFrame("an invalid method");
    return frame;
}

std::optional<AmqpFrame> FrameStream::read_frame()
{
    if (error_)
        std::rethrow_exception(error_);
    try {
        do {
            while (const std::optional<AmqpFrame> frame = cut_frame())
                if (frame->type != AMQP_FRAME_HEARTBEAT)
                    return decoded(*frame);
        } while (read());
        return std::nullopt;
    } catch (const ConnectionEnded &ended) {
        error_ = std::make_exception_ptr(ConnectionEnded(ended.reason(), Error::Kind::lost));
    } catch (const Error &) {
        error_ = std::current_exception();
    }
    std::rethrow_exception(error_);
}

std::optional<AmqpFrame> FrameStream::next()
{
    if (notice_.empty())
        return read_frame();
    returned_notice_ = std::exchange(notice_, {});
    return decoded({.type = AMQP_FRAME_METHOD, .payload = returned_notice_});
}

std::optional<amqp_method_t> FrameStream::await(amqp_channel_t channel, amqp_method_number_t wanted, Time deadline)
{
    const WaitingSocket waiting(socket());
    do {
        flush();
        if (const std::optional<AmqpFrame> frame = read_frame()) {
            const amqp_method_number_t id = frame->method.id;
            if (id == AMQP_CONNECTION_CLOSE_METHOD ||
                (frame->channel == channel && (id == wanted || id == AMQP_CHANNEL_CLOSE_METHOD)))
                return frame->method;
            if (id == AMQP_CONNECTION_BLOCKED_METHOD || id == AMQP_CONNECTION_UNBLOCKED_METHOD)
                notice_ = frame->payload;
        } else {
            constexpr std::chrono::milliseconds longest_wait{500}; // for the heartbeats
            pollfd ready{socket(), static_cast<short>(wants_write() ? POLLIN | POLLOUT : POLLIN), 0};
            ::poll(&ready, 1, static_cast<int>(std::min(time_left(deadline), longest_wait).count()));
        }
    } while (Time::clock::now() < deadline);
    return std::nullopt;
}

bool FrameStream::close(amqp_channel_t channel, std::chrono::milliseconds limit) noexcept
try {
    const Time deadline = Time::clock::now() + limit;
    const auto reply = channel == 0 ? call(0, AMQP_CONNECTION_CLOSE_METHOD,
                                           amqp_connection_close_t{.reply_code = AMQP_REPLY_SUCCESS}, deadline)
                                    : call(channel, AMQP_CHANNEL_CLOSE_METHOD,
                                           amqp_channel_close_t{.reply_code = AMQP_REPLY_SUCCESS}, deadline);
    return reply && (reply->id == AMQP_CONNECTION_CLOSE_OK_METHOD || reply->id == AMQP_CHANNEL_CLOSE_OK_METHOD);
} catch (const std::exception &) {
    return false;
}

} // namespace outbox::transport
