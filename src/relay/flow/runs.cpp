#include "relay/flow/runs.hpp"

#include "relay/flow/rate_limit.hpp"

namespace outbox::relay {

namespace {

std::size_t left_of(std::size_t limit, std::size_t used)
{
    return limit - std::min(limit, used);
}

// A run must be no larger a burst than max_rate allows anyway.
std::size_t longest_at(double max_rate)
{
    const double burst = max_rate * std::chrono::duration<double>(RateLimit::made_up_for).count();
    return max_rate > 0 ? std::min(static_cast<std::size_t>(burst), Runs::longest) : Runs::longest;
}

} // namespace

std::optional<Runs::Size> Runs::send(Seq first, std::size_t window, std::size_t in_flight)
{
    if (!publisher_.has_runs() || !claims_.next_waiting(first) || !claims_.follows_a_confirm(first))
        return std::nullopt;
    const Size size = measure(first, room(window, in_flight));
    if (size.messages < shortest)
        return std::nullopt;
    messages_.clear();
    for (Seq seq = first; messages_.size() < size.messages; seq = claims_[seq].next_of_key) {
        messages_.push_back(&*claims_[seq].message);
        claims_.published(seq);
    }
    unanswered_[first] = {first, size.messages};
    used_.messages += size.messages;
    used_.bytes += size.bytes;
    publisher_.publish_run(messages_, first);
    return size;
}

Runs::Size Runs::room(std::size_t window, std::size_t in_flight) const
{
    return {std::min({longest_at(config_.max_rate), left_of(window, in_flight), left_of(window / 2, used_.messages)}),
            std::min(left_of(config_.max_in_flight_bytes, claims_.bytes_in_flight()),
                     left_of(config_.max_in_flight_bytes / 2, used_.bytes))};
}

// The longest run that begins with this claim and fits.
Runs::Size Runs::measure(Seq first, Size room) const
{
    Size size;
    for (std::optional<Seq> seq = first; seq && size.messages < room.messages; seq = claims_.next_waiting(*seq)) {
        if (size.bytes + claims_[*seq].bytes > room.bytes || !may_join(*seq, *claims_[first].message))
            break;
        ++size.messages;
        size.bytes += claims_[*seq].bytes;
    }
    return size;
}

// An event that was sent before goes alone, because it may be what ended a run or a connection. The keys are compared
// because two of them can have the same hash.
bool Runs::may_join(Seq seq, const transport::Message &first) const
{
    const Claim &claim = claims_[seq];
    return !claim.out_before && !claim.alone && claim.message->routing_key == first.routing_key &&
           claim.message->key == first.key && !ledger_.route_is_held(seq) &&
           publisher_.unfit_reason(*claim.message).empty();
}

std::span<const Seq> Runs::take(const transport::Outcome &outcome)
{
    const auto run = unanswered_.find(outcome.token);
    if (run == unanswered_.end())
        return {};
    Rest &rest = run->second;
    for (answered_.clear(); answered_.size() < outcome.messages; rest.first = claims_[rest.first].next_of_key) {
        answered_.push_back(rest.first);
        used_.bytes -= claims_[rest.first].bytes;
    }
    used_.messages -= outcome.messages;
    rest.messages -= outcome.messages;
    if (rest.messages == 0)
        unanswered_.erase(run);
    return answered_;
}

} // namespace outbox::relay
