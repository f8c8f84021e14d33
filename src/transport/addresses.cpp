#include "transport/addresses.hpp"

#include "transport/error.hpp"

#include <algorithm>
#include <array>
#include <cerrno>
#include <climits>
#include <csignal>
#include <future>
#include <system_error>
#include <thread>
#include <utility>

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <resolv.h>
#include <sys/socket.h>

namespace outbox::transport {
namespace {

using Clock = std::chrono::steady_clock;

constexpr int wanted_send_buffer = 1024 * 1024; // the kernel caps it at net.core.wmem_max

#ifdef __GLIBC__
constexpr bool resolver_obeys_bounds = true;
#else
constexpr bool resolver_obeys_bounds = false;
#endif

void set_option(int fd, int level, int name, int value)
{
    // Each of them only makes things better: a system that lacks one can do without.
    static_cast<void>(setsockopt(fd, level, name, &value, sizeof value));
}

addrinfo *first_to_the_end(addrinfo *list)
{
    addrinfo *last = list;
    while (last->ai_next != nullptr)
        last = last->ai_next;
    last->ai_next = list; // a ring, if there is but one
    return std::exchange(list->ai_next, nullptr);
}

Error unresolved(const Endpoint &endpoint, const std::string &reason)
{
    return {Error::Kind::unreachable, "could not resolve broker host \"" + endpoint.host + "\": " + reason};
}

Addresses look_up(const Endpoint &endpoint)
{
    addrinfo hints{};
    hints.ai_family = AF_UNSPEC;
    hints.ai_socktype = SOCK_STREAM;
    hints.ai_protocol = IPPROTO_TCP;
    hints.ai_flags = AI_NUMERICSERV;
    addrinfo *list = nullptr;
    const int status = getaddrinfo(endpoint.host.c_str(), std::to_string(endpoint.port).c_str(), &hints, &list);
    if (status != 0)
        throw unresolved(endpoint,
                         status == EAI_SYSTEM ? std::generic_category().message(errno) : gai_strerror(status));
    return Addresses(list);
}

// A thread that starts meanwhile inherits the mask, and so never runs PostgreSQL's signal handlers.
class BlockedSignals {
  public:
    BlockedSignals()
    {
        sigset_t all;
        sigfillset(&all);
        pthread_sigmask(SIG_SETMASK, &all, &previous_);
    }
    ~BlockedSignals() { pthread_sigmask(SIG_SETMASK, &previous_, nullptr); }
    BlockedSignals(const BlockedSignals &) = delete;
    BlockedSignals &operator=(const BlockedSignals &) = delete;

  private:
    sigset_t previous_{};
};

// getaddrinfo() cannot be interrupted, so a late lookup is left to its thread, which then frees the result.
Addresses look_up_in_thread(const Endpoint &endpoint, Clock::time_point deadline)
{
    std::packaged_task<Addresses(Endpoint)> lookup(look_up);
    std::future<Addresses> result = lookup.get_future();
    try {
        const BlockedSignals blocked;
        std::thread(std::move(lookup), endpoint).detach();
    } catch (const std::system_error &error) {
        throw unresolved(endpoint, std::string("could not start a thread: ") + error.what());
    }
    if (result.wait_until(deadline) != std::future_status::ready)
        throw unresolved(endpoint, "no answer in time");
    return result.get();
}

} // namespace

BoundResolver::BoundResolver(Clock::time_point deadline)
{
    if (res_init() != 0)
        return;
    _res.retrans = 1;
    _res.retry = 1;
    const auto seconds = std::chrono::ceil<std::chrono::seconds>(time_left(deadline)).count();
    _res.nscount = static_cast<int>(std::clamp<std::int64_t>(seconds, 1, std::max(1, _res.nscount)));
}

BoundResolver::~BoundResolver()
{
    static_cast<void>(res_init());
}

Addresses resolve(const Endpoint &endpoint, Clock::time_point deadline)
{
    const BoundResolver bounds(deadline);
    addrinfo *list = (resolver_obeys_bounds ? look_up(endpoint) : look_up_in_thread(endpoint, deadline)).release();
    int count = 0;
    for (const addrinfo *each = list; each != nullptr; each = each->ai_next)
        ++count;
    for (std::size_t turn = endpoint.first_address % count; turn > 0; --turn)
        list = first_to_the_end(list);
    return Addresses(list);
}

Clock::time_point share_of(const addrinfo &address, Clock::time_point deadline)
{
    int left = 0;
    for (const addrinfo *each = &address; each != nullptr; each = each->ai_next)
        ++left;
    return Clock::now() + time_left(deadline) / left;
}

std::chrono::milliseconds time_left(Clock::time_point deadline)
{
    using std::chrono::milliseconds;
    return std::max(milliseconds(0), std::chrono::ceil<milliseconds>(deadline - Clock::now()));
}

void tune_socket(int fd)
{
    set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1);
    set_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1);
    set_option(fd, SOL_SOCKET, SO_SNDBUF, wanted_send_buffer);
}

} // namespace outbox::transport
