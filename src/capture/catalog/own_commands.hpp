// Tells the event triggers that outbox.track() or untrack() runs the current command. A trigger that these functions
// drop is not lost, and one that they create has been checked. Server regime.
#pragma once

#include "pg/with_value.hpp"

namespace outbox::capture {

inline bool in_own_command = false;

template <typename F>
void as_own_commands(F &&run)
{
    pg::with_value(&in_own_command, true, run);
}

} // namespace outbox::capture
