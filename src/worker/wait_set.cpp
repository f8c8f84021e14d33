#include "worker/wait_set.hpp"

#include "pg/compat.hpp"
#include "pg/guard.hpp"
#include "worker/latch.hpp"

#include <algorithm>

namespace outbox::relay {

WaitSet::WaitSet(int socket)
{
    set_ = pg::call([&] {
        WaitEventSet *set = pg::compat::create_wait_event_set(3);
        AddWaitEventToSet(set, WL_LATCH_SET, PGINVALID_SOCKET, MyLatch, nullptr);
        AddWaitEventToSet(set, WL_EXIT_ON_PM_DEATH, PGINVALID_SOCKET, nullptr, nullptr);
        return set;
    });
    socket_event_ = pg::call([&] { return AddWaitEventToSet(set_, WL_SOCKET_READABLE, socket, nullptr, nullptr); });
}

WaitSet::~WaitSet()
{
    FreeWaitEventSet(set_);
}

bool WaitSet::wait(bool for_writing, long milliseconds, Wait wait)
{
    const std::uint32_t event = wait_event(wait);
    return pg::call([&] {
        const std::uint32_t events = WL_SOCKET_READABLE | (for_writing ? WL_SOCKET_WRITEABLE : 0);
        ModifyWaitEvent(set_, socket_event_, events, nullptr);
        worker::restore_latch();
        WaitEvent happened[3];
        const int count = WaitEventSetWait(set_, milliseconds, happened, lengthof(happened), event);
        if (std::any_of(happened, happened + count,
                        [](const WaitEvent &one) { return (one.events & WL_LATCH_SET) != 0; }))
            worker::reset_latch();
        return count == 1 && happened[0].events == WL_LATCH_SET;
    });
}

} // namespace outbox::relay
