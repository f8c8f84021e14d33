#include "relay/lane/lane_state.hpp"

namespace outbox::relay {

using stats::LaneState;
using Flow = transport::Status::Flow;

namespace {

constexpr std::size_t max_routes_shown = 3;

std::string warnings(const LaneSituation &lane)
{
    std::string text;
    const auto add = [&](const std::string &warning) { text.append(text.empty() ? "" : "; ").append(warning); };
    const Parking &parking = lane.ledger.parking();
    if (parking.full())
        add(std::to_string(parking.size()) + " events are parked (max_parked)");
    if (parking.full_routes() > 0)
        add(lane.ledger.last_refusal());
    std::string routes;
    for (const std::string &name : parking.held_routes(max_routes_shown))
        routes.append(routes.empty() ? "no queue takes routing key \"" : "\", \"").append(name);
    if (!routes.empty())
        add(routes + "\"");
    if (lane.disk_full)
        add("progress is not recorded because the disk is full");
    else if (lane.locked_out)
        add(parked_are_locked);
    if (!lane.publisher.detail.empty())
        add(lane.publisher.detail);
    return text;
}

} // namespace

std::pair<LaneState, std::string> describe(const LaneSituation &lane)
{
    if (lane.publisher.flow != Flow::open)
        return {lane.publisher.flow == Flow::blocked ? LaneState::blocked : LaneState::waiting_for_queue,
                lane.publisher.detail};
    if (lane.awaits_standby)
        return {LaneState::holding, stats::awaiting_standby};
    if (lane.ledger.parking().full() || lane.ledger.parking().full_routes() > 0)
        return {lane.probing ? LaneState::probing : LaneState::holding, warnings(lane)};
    if (lane.config.limit)
        return {LaneState::draining, "changing from " + std::to_string(lane.config.lanes) + " to " +
                                         std::to_string(lane.config.options.lanes) + " lanes"};
    if (lane.reason == WaitReason::rate)
        return {LaneState::throttled, warnings(lane)};
    return {lane.caught_up && lane.ledger.claims().unsettled() == 0 ? LaneState::idle : LaneState::relaying,
            warnings(lane)};
}

} // namespace outbox::relay
