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

bool Runs::begins_at(Seq first, std::size_t window, std::size_t in_flight)
{
    if (!claims_.next_waiting(first) || !claims_.follows_a_confirm(first))
        return false;
    room_.messages =
        std::min({longest_at(config_.max_rate), left_of(window, in_flight), left_of(window / 2, used_.messages)});
    room_.bytes = std::min(left_of(config_.max_in_flight_bytes, claims_.bytes_in_flight()),
                           left_of(config_.max_in_flight_bytes / 2, used_.bytes));
    selected_.assign({first});
    selected_bytes_ = claims_[first].bytes;
    extend(std::min(room_.messages, shortest));
    return selected_.size() == shortest && may_join(first);
}

std::span<const Seq> Runs::select()
{
    extend(room_.messages);
    return selected_;
}

void Runs::extend(std::size_t length)
{
    while (selected_.size() < length) {
        const std::optional<Seq> next = claims_.next_waiting(selected_.back());
        if (!next || selected_bytes_ + claims_[*next].bytes > room_.bytes || !may_join(*next))
            return;
        selected_.push_back(*next);
        selected_bytes_ += claims_[*next].bytes;
    }
}

// An event that was sent before goes alone, because it may be what ended a run or a connection. The keys are compared
// because two of them can have the same hash.
bool Runs::may_join(Seq seq) const
{
    const Claim &claim = claims_[seq];
    const transport::Message &first = *claims_[selected_.front()].message;
    return !claim.out_before && !claim.alone && claim.message->routing_key == first.routing_key &&
           claim.message->key == first.key && !ledger_.route_is_held(seq) &&
           publisher_.unfit_reason(*claim.message).empty();
}

void Runs::publish()
{
    messages_.clear();
    for (const Seq seq : selected_)
        messages_.push_back(&*claims_[seq].message);
    sent_[selected_.front()] = {selected_.size(), selected_bytes_};
    used_.messages += selected_.size();
    used_.bytes += selected_bytes_;
    publisher_.publish_run(messages_, selected_.front());
}

std::span<const Seq> Runs::finish(transport::Token token)
{
    const auto run = sent_.extract(token);
    if (!run)
        return {};
    used_.messages -= run.mapped().messages;
    used_.bytes -= run.mapped().bytes;
    selected_.clear();
    for (Seq seq = token; selected_.size() < run.mapped().messages; seq = claims_[seq].next_of_key)
        selected_.push_back(seq);
    return selected_;
}

} // namespace outbox::relay
