#include "worker/latch.hpp"

#include "worker/registry.hpp"

extern "C" {
#include "storage/latch.h"
}

namespace outbox::worker {

namespace {

std::atomic<bool> signaled;

bool clear_wakeup_flags()
{
    const bool was_signaled = signaled.exchange(false);
    return relay::take_wakeup() || was_signaled;
}

} // namespace

void note_signal()
{
    signaled = true;
}

void restore_latch()
{
    if (clear_wakeup_flags())
        SetLatch(MyLatch);
}

void reset_latch()
{
    ResetLatch(MyLatch);
    clear_wakeup_flags();
}

} // namespace outbox::worker
