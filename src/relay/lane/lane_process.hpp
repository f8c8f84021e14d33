// The life cycle of a worker in a lane slot: its lock, statistics entry, crash mark and memory limit.
#pragma once

#include "relay/lane/lane_display.hpp"
#include "worker/registry.hpp"

namespace outbox::relay {

// The worker's main function. `noun` names its kind in messages. `work` may throw Gone, Dismissed and pg::Error.
[[noreturn]] void run_lane_process(Datum argument, const char *noun, End (*work)(int slot, const LaneIdentity &));

bool exceeds_memory_limit(int slot, LaneDisplay &display);
void log_memory_restart(LaneDisplay &display);

} // namespace outbox::relay
