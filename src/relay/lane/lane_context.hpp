// What a lane keeps from one connection to the next, and lends to the parts of each session.
#pragma once

#include "relay/flow/lane_place.hpp"
#include "relay/lane/lane_config.hpp"
#include "relay/lane/lane_display.hpp"

namespace outbox::relay {

struct LaneContext {
    LaneContext(int own_slot, LaneIdentity own_identity) : slot(own_slot), identity(std::move(own_identity)) {}

    int slot;
    LaneIdentity identity;
    LaneDisplay display{slot, identity};
    std::unique_ptr<Destination> destination = make_destination(display.counts().dead_letter_queues);
    LanePlace place;
    LaneConfig config{};            // constant during a session
    std::uint32_t changes_seen = 0; // config_changes() before config was last read

    // Grows whenever a message is answered or an event is settled.
    std::int64_t outcomes()
    {
        const stats::LaneStats &counts = display.counts();
        return counts.confirmed + counts.returned + counts.refused + place.progress.settled;
    }
};

} // namespace outbox::relay
