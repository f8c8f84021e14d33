#include "relay/flow/dispatcher.hpp"

#include "relay/message/message.hpp"

namespace outbox::relay {

using transport::Outcome;

Claim Dispatcher::make_claim(const log::EventView &event, Time now) const
{
    PooledMessage message = PooledMessage::reuse();
    remake_message(message.edit(), event, config_.options, config_.log);
    Claim claim = claim_of(event, std::move(message), now);
    claim.out_before = ledger_.was_in_doubt(event.id);
    if (config_.options.transform.function.empty())
        isolate_if_suspect(claim);
    else
        claim.transform = Claim::Transform::pending;
    return claim;
}

void Dispatcher::set_body(Seq seq, std::string result)
{
    set_transformed_body(claims_[seq].message.edit(), std::move(result), config_.options);
    isolate_if_suspect(claims_[seq]);
    claims_.transformed(seq);
}

void Dispatcher::isolate_if_suspect(Claim &claim) const
{
    claim.alone = publisher_.suspects(*claim.message, claim.out_before);
    claim.at_most = claim.alone ? 1 : 0;
}

void Dispatcher::add(Claim claim, WallTime now)
{
    if (ledger_.add(std::move(claim), now) && batching())
        if (const auto behind = claims_.newest_behind_gathered())
            expect(behind->first, behind->second);
}

WaitReason Dispatcher::step(const Now &now)
{
    while (has_room()) {
        if (!message_due(now.steady))
            return WaitReason::events;
        if (!rate_.allows(now.steady))
            return WaitReason::rate;
        if (!batching() && send_run(now))
            continue;
        select(now);
        if (!selected_.empty() && !send(now) && batching())
            batches_.put_back(selected_);
    }
    return WaitReason::publisher;
}

Dispatcher::Time Dispatcher::next_deadline(WaitReason reason) const
{
    if (reason == WaitReason::rate)
        return rate_.next();
    return reason == WaitReason::events ? batches_.due().value_or(Time::max()) : Time::max();
}

bool Dispatcher::has_room()
{
    return in_flight_ < (isolating_ ? 1 : window_) && claims_.bytes_in_flight() < config_.max_in_flight_bytes &&
           publisher_.ready();
}

bool Dispatcher::message_due(Time now)
{
    if (!batching())
        return claims_.next_ready().has_value();
    while (const auto seq = claims_.next_ready()) {
        claims_.gathered(*seq);
        batches_.gather(*seq, claims_[*seq], now);
        Seq before = *seq;
        for (auto next = claims_.next_waiting(before); next && expect(*next, before);
             next = claims_.next_waiting(before))
            before = *next;
    }
    return batches_.due().value_or(Time::max()) <= now;
}

// Reserves room in a batch for an event that waits behind one of its members. False: there is none.
bool Dispatcher::expect(Seq seq, Seq before)
{
    Claim &claim = claims_[seq];
    claim.expected = share_a_message(claims_[before], claim) && batches_.expect(claim);
    return claim.expected;
}

// False: the circuit of its route has opened, and it was parked instead.
bool Dispatcher::admit(Seq seq, WallTime now)
{
    if (config_.ordering == Ordering::pipelined && claims_.overtaken(seq))
        mark_late(claims_[seq]);
    if (!ledger_.route_is_held(seq))
        return true;
    ledger_.hold_back(seq, now);
    return false;
}

void Dispatcher::select(const Now &now)
{
    selected_.clear();
    if (!batching()) {
        if (const Seq seq = claims_.next_ready().value(); admit(seq, now.wall))
            selected_.push_back(seq);
        return;
    }
    const std::vector<Seq> candidates = batches_.next(now.steady).value();
    BatchRoom room(config_.batch);
    for (const Seq seq : candidates) {
        if (!claims_.gathered_still(seq) || !admit(seq, now.wall))
            continue;
        if (claims_[seq].late && candidates.size() > 1) {
            batches_.gather(seq, claims_[seq], now.steady); // into a message of its own
        } else {
            room.take(claims_[seq]);
            selected_.push_back(seq);
        }
    }
    // Parking a candidate parks the rest of its key, which may have been selected before it.
    std::erase_if(selected_, [&](Seq seq) { return !claims_.gathered_still(seq); });
    for (std::size_t i = 0; i < selected_.size() && !room.full(); ++i) {
        const auto next = claims_.next_waiting(selected_[i]);
        if (next && share_a_message(claims_[selected_[i]], claims_[*next]) && !ledger_.route_is_held(*next) &&
            room.take(claims_[*next]))
            selected_.push_back(*next);
    }
}

// False: the message has to wait until nothing is in flight.
bool Dispatcher::send(const Now &now)
{
    const Seq token = selected_.front();
    isolating_ = claims_[token].alone;
    if (isolating_ && in_flight_ > 0)
        return false;
    const transport::Message *message = &*claims_[token].message;
    if (batching()) {
        std::vector<const transport::Message *> parts(selected_.size());
        std::ranges::transform(selected_, parts.begin(), [&](Seq seq) { return &*claims_[seq].message; });
        message = &(sent_batches_[token] = {selected_, make_batch(parts, config_.log)}).message;
    }
    if (std::string reason = publisher_.unfit_reason(*message); !reason.empty()) {
        sent_batches_.erase(token);
        ledger_.apply({Outcome::Kind::unfit, token, std::move(reason)}, selected_, now.wall);
        return true;
    }

    ++counts_.published;
    counts_.bytes += static_cast<std::int64_t>(message->body.size());
    counts_.republished += std::ranges::any_of(selected_, [&](Seq seq) { return claims_[seq].out_before; }) ? 1 : 0;
    rate_.published(selected_.size(), now.steady);
    for (const Seq seq : selected_)
        claims_.published(seq);
    if (ledger_.parking().circuits().is_open(message->routing_key))
        probe_ = token;
    ++in_flight_;
    publisher_.publish(*message, token);
    return true;
}

// False: no run begins with the next claim.
bool Dispatcher::send_run(const Now &now)
{
    const auto size = runs_.send(claims_.next_ready().value(), window_, in_flight_);
    if (!size)
        return false;
    counts_.published += static_cast<std::int64_t>(size->messages);
    counts_.bytes += static_cast<std::int64_t>(size->bytes);
    rate_.published(size->messages, now.steady);
    in_flight_ += size->messages;
    isolating_ = false;
    return true;
}

void Dispatcher::take_outcomes(WallTime now)
{
    publisher_.advance([this, now](const Outcome &outcome) { take_outcome(outcome, now); });
}

// A recovering route adds one message per round trip, because all that are in flight when it fills again are refused.
void Dispatcher::grow_window(const std::string &route)
{
    if (ledger_.parking().is_recovering(route, 0) && ++confirms_ < window_)
        return;
    confirms_ = 0;
    window_ = std::min(window_ + 1, config_.max_in_flight);
}

void Dispatcher::take_run_outcome(const Outcome &outcome, std::span<const Seq> run, WallTime now)
{
    in_flight_ -= run.size();
    if (outcome.kind == Outcome::Kind::confirmed) {
        counts_.confirmed += std::ssize(run);
        window_ = std::min(window_ + run.size(), config_.max_in_flight);
    }
    ledger_.apply(outcome, run, now);
}

void Dispatcher::take_outcome(const Outcome &outcome, WallTime now)
{
    if (const std::span<const Seq> run = runs_.take(outcome); !run.empty())
        return take_run_outcome(outcome, run, now);
    --in_flight_;
    if (probe_ == outcome.token)
        probe_.reset();
    const std::string &route = claims_[outcome.token].message->routing_key;
    const Circuits &circuits = ledger_.parking().circuits();
    const auto full_route = circuits.is_open(route) ? std::optional(route) : std::nullopt;
    if (outcome.kind == Outcome::Kind::confirmed) {
        ++counts_.confirmed;
        grow_window(route);
    } else if (outcome.kind == Outcome::Kind::refused) {
        ++counts_.refused;
        window_ = full_route ? window_ : 1; // a failed probe must not slow other routes
    } else if (outcome.kind != Outcome::Kind::unfit && outcome.kind != Outcome::Kind::interrupted) {
        ++counts_.returned;
    }
    const auto batch = sent_batches_.extract(outcome.token);
    ledger_.apply(outcome, batch ? std::span<const Seq>(batch.mapped().claims) : std::span(&outcome.token, 1), now);
    // A circuit that closes releases a backlog. While it stays open, its probes must keep up with the new events.
    if (full_route && !circuits.is_open(*full_route))
        slow_start();
}

} // namespace outbox::relay
