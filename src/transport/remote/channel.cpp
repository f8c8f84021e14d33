#include "transport/remote/channel.hpp"

#include <cerrno>

#include <sys/socket.h>

namespace outbox::transport::remote {

namespace {

// A larger buffer is released after the frames that needed it. This one holds a run of ordinary messages.
constexpr std::size_t kept_buffer_size = 64 * Channel::burst_size;

} // namespace

void Channel::write()
{
    if (unwritten() == 0)
        return;
    const ssize_t bytes = ::send(socket_, &output_[written_], unwritten(), MSG_DONTWAIT | MSG_NOSIGNAL);
    if (bytes >= 0)
        written_ += static_cast<std::size_t>(bytes);
    else if (errno == EPIPE || errno == ECONNRESET)
        written_ = output_.size();
    if (written_ >= unwritten()) // so that each byte is moved once at most
        output_.erase(0, std::exchange(written_, 0));
    if (output_.empty() && output_.capacity() > kept_buffer_size)
        output_.shrink_to_fit();
}

Channel::Input Channel::read()
{
    const std::size_t kept = unread_.size();
    const std::size_t needed = std::max(burst_size, next_frame_size());
    if (input_.size() < needed || input_.size() > std::max(needed, kept_buffer_size)) {
        std::vector<char> resized(needed);
        std::ranges::copy(unread_, resized.begin());
        input_ = std::move(resized);
    } else if (kept > 0 && unread_.data() != input_.data()) {
        std::memmove(input_.data(), unread_.data(), kept);
    }
    const ssize_t bytes = ::recv(socket_, input_.data() + kept, needed - kept, MSG_DONTWAIT);
    unread_ = {input_.data(), kept + static_cast<std::size_t>(std::max<ssize_t>(bytes, 0))};
    if (bytes > 0)
        return Input::some;
    return bytes < 0 && (errno == EAGAIN || errno == EINTR) ? Input::none : Input::closed;
}

std::size_t Channel::next_frame_size() const
{
    FrameSize size = 0;
    if (unread_.size() < sizeof size)
        return 0;
    std::memcpy(&size, unread_.data(), sizeof size);
    require_valid(size >= sizeof(FrameType) && size <= max_frame_size_);
    return sizeof size + size;
}

std::optional<Frame> Channel::next()
{
    const std::size_t size = next_frame_size();
    if (size == 0 || size > unread_.size())
        return std::nullopt;
    const std::string_view content = unread_.substr(sizeof(FrameSize), size - sizeof(FrameSize));
    unread_.remove_prefix(size);
    return Frame{static_cast<FrameType>(content.front()), Decoder(content.substr(sizeof(FrameType)))};
}

} // namespace outbox::transport::remote
