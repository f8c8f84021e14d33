// What a session says of itself: its figures, its state (docs/internals/architecture.md has them as one picture), and
// what that waits for.
#include "relay/lane/session.hpp"

#include "stats/lane_stats.hpp"

#include <algorithm>

namespace outbox::relay {

using stats::LaneState;
using transport::QueueDepth;

// Claims are there, and neither has anything of them moved since the last look, nor has it to wait.
bool Session::stands_still()
{
    const stats::LaneStats &counts = display_.counts();
    const std::int64_t work =
        counts.published + counts.confirmed + counts.returned + counts.refused + place_.progress.settled;
    const bool moved = std::exchange(work_shown_, work) != work;
    return !moved && !reading_on_ && claims_.unsettled() > 0 && !publisher_.blocked() && !depth_gate_.closed() &&
           pace_.state() != Pace::State::holding && pace_.state() != Pace::State::probing && !parking_.full() &&
           !throttled_ && !batches_.due();
}

void Session::show()
{
    stats::LaneStats &counts = display_.counts();
    const Claim *oldest = claims_.oldest();
    counts.in_flight = static_cast<std::int64_t>(publisher_.in_flight());
    counts.claimed = static_cast<std::int64_t>(claims_.unsettled());
    counts.oldest_claim = oldest == nullptr ? 0 : timestamp_of(oldest->claimed_at);
    display_.queues(publisher_.queue_depths());
    if (!stands_still())
        display_.moved();
    display_.show();
    show_state();
}

void Session::show_state()
{
    if (publisher_.blocked())
        display_.enter(LaneState::blocked, publisher_.blocked_reason());
    else if (depth_gate_.closed())
        display_.enter(LaneState::waiting_for_queue, fullest_queue());
    else if (pace_.state() == Pace::State::holding)
        display_.enter(LaneState::holding, held_reason_);
    else if (pace_.state() == Pace::State::probing)
        display_.enter(LaneState::probing, held_reason_);
    else if (parking_.full())
        display_.enter(LaneState::holding, detail());
    else if (config_.limit)
        display_.enter(LaneState::draining, "changing from " + std::to_string(config_.lanes) + " to " +
                                                std::to_string(config_.options.lanes) + " lanes");
    else if (throttled_)
        display_.enter(LaneState::throttled, detail());
    else if (claims_.unsettled() == 0 && all_read_)
        display_.enter(LaneState::idle, detail());
    else
        display_.enter(LaneState::relaying, detail());
}

std::string Session::fullest_queue() const
{
    const std::vector<QueueDepth> &depths = publisher_.queue_depths();
    const auto fullest =
        std::max_element(depths.begin(), depths.end(),
                         [](const QueueDepth &one, const QueueDepth &other) { return one.messages < other.messages; });
    return "queue \"" + fullest->queue + "\" holds " + std::to_string(fullest->messages.value_or(0)) +
           " messages: goes on at " + std::to_string(config_.depths.resume) + " (resume_depth)";
}

// What is not as it should be, though the lane works; empty: nothing.
std::string Session::detail() const
{
    std::string detail = parking_detail();
    for (const QueueDepth &depth : publisher_.queue_depths())
        if (!depth.problem.empty())
            detail.append(detail.empty() ? "" : "; ").append("no depth of a watched queue: ").append(depth.problem);
    return detail;
}

} // namespace outbox::relay
