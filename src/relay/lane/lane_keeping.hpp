// What the keeper does with single lanes: it enables them, and gives their places back (C++ regime).
#pragma once

#include "relay/store/relay_table.hpp"

namespace outbox::relay {

// The lane's place, taken if it has none; -1: all are in use. Under the registry's lock.
int take_place(const Relay &relay, int lane);

// Sees to it that the lane runs. Returns false if it must be looked at again soon. One that has crashed
// outbox_relay.crash_limit times in a row (crash_mark.hpp) is started every ten minutes only, and shown as failing.
bool keep_lane(const Relay &relay, int lane);
// The same of the lanes that run, but starts none.
void watch_lanes(const Relay &relay);
// Somebody has paused the relay, and decides when it goes on.
void forget_crashes_of(const Relay &relay);

// Gives back the places of lanes whose workers have ended and are not to be started: their relay is gone, or paused.
// There are only outbox_relay.max_lanes of them. What a paused one has counted is kept.
void release_places(const std::vector<Relay> &relays);
// That of one lane, unless its worker runs.
void release_place(int relay_id, int lane);
// Whether a lane whose relay is not among these still has its place.
bool has_dropped_lane(const std::vector<Relay> &relays);
// Has it one that runs? None that was started before comes up later.
bool has_running_lane(int relay_id);

// Asks every worker of the database to stop, but the keeper.
void stop_workers();

} // namespace outbox::relay
