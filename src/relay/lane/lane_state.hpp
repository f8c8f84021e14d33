// The state and detail that outbox.stats() shows for a connected lane.
#pragma once

#include "relay/flow/dispatcher.hpp"
#include "relay/lane/lane_config.hpp"
#include "stats/lane_stats.hpp"

namespace outbox::relay {

inline constexpr const char *parked_are_locked =
    "the parked events are being changed in a transaction that has not ended";

struct DeliveryState {
    const transport::Status &publisher;
    WaitReason reason = WaitReason::events;
    bool probing = false;
    bool awaits_standby = false;
};

struct LaneSituation : DeliveryState {
    const LaneConfig &config;
    const Ledger &ledger;
    bool caught_up;
    bool locked_out;
    bool disk_full;
};

std::pair<stats::LaneState, std::string> describe(const LaneSituation &lane);

} // namespace outbox::relay
