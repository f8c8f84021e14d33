#include "relay/broker/cancel_watch.hpp"

#include "pg/guard.hpp"
#include "transport/waiting_socket.hpp"

extern "C" {
#include "utils/timeout.h"
#include "utils/timestamp.h"
}

namespace outbox::relay {

namespace {

constexpr int tick = 50; // milliseconds

// In signal context.
void on_tick()
{
    if (QueryCancelPending != 0 || ProcDiePending != 0)
        transport::WaitingSocket::break_off();
}

TimeoutId timer_id()
{
    static const TimeoutId id = pg::call([] { return RegisterTimeout(USER_TIMEOUT, on_tick); });
    return id;
}

} // namespace

CancelWatch::CancelWatch()
{
    const TimeoutId id = timer_id();
    pg::call([&] { enable_timeout_every(id, TimestampTzPlusMilliseconds(GetCurrentTimestamp(), tick), tick); });
}

CancelWatch::~CancelWatch()
{
    disable_timeout(timer_id(), false); // raises nothing
}

} // namespace outbox::relay
