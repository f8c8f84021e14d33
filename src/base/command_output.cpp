#include "base/command_output.hpp"

#include "base/child_process.hpp"

#include <algorithm>
#include <cerrno>
#include <stdexcept>
#include <system_error>

#include <poll.h>
#include <unistd.h>

namespace outbox::relay {
namespace {

using Clock = std::chrono::steady_clock;
using namespace std::chrono_literals;

constexpr auto exit_poll = 5ms;
constexpr auto attend_interval = 100ms;

std::chrono::milliseconds time_left(Clock::time_point deadline)
{
    return std::max(0ms, std::chrono::ceil<std::chrono::milliseconds>(deadline - Clock::now()));
}

[[noreturn]] void throw_late()
{
    throw std::runtime_error("the command did not end in time");
}

std::string read_all(int output, Clock::time_point deadline, std::size_t limit, const std::function<void()> &attend)
{
    std::string text;
    for (;;) {
        attend();
        pollfd wanted{output, POLLIN, 0};
        const int ready = ::poll(&wanted, 1, static_cast<int>(std::min(time_left(deadline), attend_interval).count()));
        if (ready == 0 && time_left(deadline) == 0ms)
            throw_late();
        if (ready == 0 || (ready < 0 && errno == EINTR))
            continue;
        char buffer[4096];
        const ssize_t size = ::read(output, buffer, sizeof buffer);
        if (size < 0 && errno != EINTR)
            throw std::runtime_error("could not read what the command prints: " +
                                     std::generic_category().message(errno));
        if (size == 0)
            return text;
        text.append(buffer, static_cast<std::size_t>(std::max<ssize_t>(size, 0)));
        if (text.size() > limit)
            throw std::runtime_error("the command prints more than " + std::to_string(limit) + " bytes");
    }
}

} // namespace

std::string command_output(const std::string &command, Clock::time_point deadline, std::size_t limit,
                           const std::function<void()> &attend)
{
    ChildProcess child(command, ChildProcess::Pipe::from_it);
    std::string text = read_all(child.pipe(), deadline, limit, attend);
    while (!child.succeeded()) {
        attend();
        if (time_left(deadline) == 0ms)
            throw_late();
        ::usleep(std::chrono::microseconds(exit_poll).count());
    }
    return text;
}

} // namespace outbox::relay
