// What a session publishes next, and when it may.
#include "relay/lane/session.hpp"

#include "pg/settings.hpp"

namespace outbox::relay {

using transport::Clock;

void Session::publish_what_is_allowed()
{
    hungry_ = reading_on_ = throttled_ = false;
    alone_ = alone_ && publisher_.in_flight() > 0;
    while (!hungry_ && !reading_on_ && !throttled_ && !alone_ && !depth_gate_.closed() && publisher_.ready() &&
           claims_.bytes_in_flight() < config_.max_in_flight_bytes &&
           pace_.allows(publisher_.in_flight(), Clock::now())) {
        if (publish_next() || load_due())
            continue;
        hungry_ = !read_more();
        // Millions of events may be filtered out, or of other lanes or refused routing keys: between two chunks of them
        // the server and the broker are attended.
        reading_on_ = !hungry_ && (pace_.state() == Pace::State::holding || !claims_.next_ready());
    }
    const SendWatch::Guard guard;
    publisher_.flush();
}

// Something is ready to go out: does max_rate let it?
bool Session::is_throttled()
{
    throttled_ = !rate_.allows(Clock::now());
    return throttled_;
}

// The claim to publish next. While the lane holds, one message at a time is tried: of a routing key that was not
// refused since the last confirm, if the claims, the log or the table have one. Its queue may take it, when another one
// is full. Or else the smallest: a nearly full queue may still have room for it.
std::optional<Seq> Session::next_claim()
{
    if (pace_.state() != Pace::State::holding)
        return claims_.next_ready();
    if (const auto other = claims_.find_ready([this](const Claim &claim) { return !refused_lately(claim); }))
        return other;
    return try_routes_again() ? claims_.smallest(Claim::State::ready) : std::nullopt;
}

// Nothing that the lane has is of another routing key than those that were refused. False: the log may have more, or
// the table.
bool Session::try_routes_again()
{
    if (changes_due() && !parked_locked_)
        record_progress(); // or nothing more would be read
    if (may_read() || may_load())
        return false;
    refused_routes_.clear();
    return true;
}

// One that goes alone: for what is in flight; then others wait for its outcome.
bool Session::must_wait(const Claim &claim)
{
    alone_ = claim.alone;
    return claim.alone && publisher_.in_flight() > 0;
}

// A later one of its key was delivered while it waited.
void Session::mark_overtaken(Seq seq)
{
    if (config_.ordering == Ordering::pipelined && claims_.overtaken(seq))
        mark_late(claims_[seq]);
}

// Returns false if no claim is to go out: more can be read.
bool Session::publish_next()
{
    if (config_.options.body == Body::batch)
        return publish_next_batch();
    const auto seq = next_claim();
    if (!seq)
        return false;
    if (is_throttled())
        return true;
    Claim &claim = claims_[*seq];
    if (parking_.holds_route(claim.id, claim.message.routing_key)) {
        hold_back(*seq);
        return true;
    }
    if (const std::string reason = publisher_.unfit_reason(claim.message); !reason.empty()) {
        take_unfit(*seq, reason);
        return true;
    }
    if (must_wait(claim))
        return true;
    mark_overtaken(*seq);

    stats::LaneStats &counts = display_.counts();
    ++counts.published;
    counts.bytes += static_cast<std::int64_t>(claim.message.body.size());
    if (claim.out_before)
        ++counts.republished;
    pace_.published();
    rate_.published(1, Clock::now());
    claims_.published(*seq);
    const SendWatch::Guard guard;
    publisher_.publish(claim.message, *seq);
    return true;
}

} // namespace outbox::relay
