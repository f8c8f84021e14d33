// become_log_owner() for the C++ regime.
#pragma once

#include "log/log_owner.hpp"
#include "pg/guard.hpp"

namespace outbox::log {

// If body throws, the caller must abort the (sub)transaction, which restores the user.
inline void as_owner(const std::function<void()> &body)
{
    const CallerIdentity caller = pg::call([] { return become_log_owner(); });
    body();
    pg::call([&] { become_caller(caller); });
}

} // namespace outbox::log
