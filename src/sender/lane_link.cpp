#include "sender/lane_link.hpp"

#include <array>

#include <poll.h>

namespace outbox::sender {

using transport::remote::Channel;
using transport::remote::heartbeat_interval;

namespace {

constexpr std::size_t any_frame_size = std::size_t{1} << 48; // the lane is trusted

short poll_events(bool for_writing)
{
    return for_writing ? POLLIN | POLLOUT : POLLIN;
}

} // namespace

LaneLink::LaneLink(int socket) : channel_(socket, any_frame_size) {}

bool LaneLink::wait(const Interest &interest)
{
    const auto now = Clock::now();
    if (channel_.unwritten() == 0 && now - spoke_at_ >= heartbeat_interval)
        put(FrameType::heartbeat);
    if (channel_.unwritten() > 0)
        spoke_at_ = now;
    Interest limited = interest;
    limited.deadline = std::min(interest.deadline, spoke_at_ + heartbeat_interval);
    return poll(limited);
}

void LaneLink::beat() noexcept
{
    if (const auto now = Clock::now(); now - spoke_at_ >= heartbeat_interval) {
        spoke_at_ = now;
        put(FrameType::heartbeat);
        channel_.write();
    }
}

bool LaneLink::poll(const Interest &interest)
{
    channel_.write();
    std::array<pollfd, 2> wanted{{{channel_.socket(), poll_events(channel_.unwritten() > 0), 0},
                                  {interest.socket, poll_events(interest.wants_write), 0}}};
    const auto now = Clock::now();
    const auto deadline = interest.ends_when_written && unwritten() == 0 ? now : interest.deadline;
    const auto time_left = std::clamp(deadline, now, now + heartbeat_interval) - now;
    ::poll(wanted.data(), wanted.size(),
           static_cast<int>(std::chrono::ceil<std::chrono::milliseconds>(time_left).count()));
    // After a hang-up, the frames that are still in the socket must not be delivered.
    if ((wanted[0].revents & (POLLHUP | POLLERR | POLLNVAL)) != 0 ||
        ((wanted[0].revents & POLLIN) != 0 && channel_.read() == Channel::Input::closed))
        throw LaneGone();
    return wanted[1].revents != 0;
}

Frame LaneLink::await_frame()
{
    for (;; poll({}))
        if (const std::optional<Frame> frame = next())
            return *frame;
}

void LaneLink::finish()
{
    for (channel_.write(); channel_.unwritten() > 0; channel_.write()) {
        pollfd wanted{channel_.socket(), POLLOUT, 0};
        ::poll(&wanted, 1, -1);
    }
}

} // namespace outbox::sender
