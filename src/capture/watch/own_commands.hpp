// Tells the event triggers that outbox.track() or untrack() runs the current command. A trigger that these functions
// drop is not lost, and one that they create has been checked. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

inline bool in_own_command = false;

template <typename F>
void as_own_commands(F &&run)
{
    const bool outer = std::exchange(in_own_command, true);
    PG_TRY();
    {
        run();
    }
    PG_FINALLY();
    {
        in_own_command = outer;
    }
    PG_END_TRY();
}

} // namespace outbox::capture
