#include "relay/lane/lane_state.hpp"

namespace outbox::relay {

using stats::LaneState;
using Flow = transport::Status::Flow;

namespace {

constexpr std::size_t max_routes_shown = 3;

// The names are shortened, so that the cures fit into the 255 bytes of a lane's detail.
std::string describe_unroutable(const LaneConfig &config, const std::vector<std::string> &routes)
{
    constexpr std::size_t room = 70;
    std::string names;
    for (const std::string &name : routes)
        if (names.empty() || names.size() + name.size() < room)
            names.append(names.empty() ? "" : "\", \"").append(name, 0, room).append(name.size() > room ? "..." : "");
    return unroutable_advice(*config.protocol, !config.options.exchange.empty(), names);
}

std::string warnings(const LaneSituation &lane)
{
    std::string text;
    const auto add = [&](const std::string &warning) { text.append(text.empty() ? "" : "; ").append(warning); };
    const Parking &parking = lane.ledger.parking();
    if (parking.full())
        add(std::to_string(parking.size()) + " events are parked (max_parked)");
    if (parking.circuits().any_open())
        add(lane.ledger.last_refusal().empty() ? "events keep failing, so the lane sends only probes"
                                               : lane.ledger.last_refusal());
    if (lane.disk_full)
        add("progress is not recorded because the disk is full");
    else if (lane.locked_out)
        add(parked_are_locked);
    if (const auto routes = parking.held_routes(max_routes_shown); !routes.empty())
        add(describe_unroutable(lane.config, routes));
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
    if (lane.ledger.parking().full() || lane.ledger.parking().circuits().any_open())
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
