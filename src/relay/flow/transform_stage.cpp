#include "relay/flow/transform_stage.hpp"

namespace outbox::relay {

using Transform = Claim::Transform;

namespace {

transport::Outcome outcome_of(Seq seq, const TransformFailure &failure)
{
    using Kind = transport::Outcome::Kind;
    return {failure.kind == TransformFailure::Kind::unfit ? Kind::unfit : Kind::failed, seq, failure.error,
            failure.hint.c_str()};
}

} // namespace

std::vector<TransformCall> TransformStage::next_calls(bool ahead, WallTime now)
{
    settle_decided(now);
    selected_.clear();
    selected_at_ = now;
    if (turns_.is_turn_of_newest(now))
        selected_ = claims_.newest_keys(
            [&](const Claim &claim) { return claim.transform == Transform::pending && !ledger_.has_failed(claim); },
            transform_batch);
    // Retries are likely to fail or hang again, so every other run leaves them out.
    with_retries_ = !with_retries_;
    if (selected_.empty() && !with_retries_)
        select(false, ahead);
    if (selected_.empty())
        select(true, ahead);
    std::vector<TransformCall> calls;
    calls.reserve(selected_.size());
    for (const Seq seq : selected_)
        calls.push_back({&config_.options.transform, claims_[seq].message->body, destination_});
    return calls;
}

// With pipelined ordering, several claims of a key are ready, and none may pass a retry.
void TransformStage::select(bool with_retries, bool ahead)
{
    std::set<std::uint64_t> left_out;
    for (const Seq seq : claims_.untransformed()) {
        if (selected_.size() >= transform_batch)
            break;
        const Claim &claim = claims_[seq];
        if (with_retries || !(claim.parked || (claim.key && left_out.contains(*claim.key))))
            select_key(seq, ahead);
        else if (claim.key)
            left_out.insert(*claim.key);
    }
}

void TransformStage::select_key(Seq first, bool ahead)
{
    selected_.push_back(first);
    for (Seq seq = claims_[first].next_of_key; ahead && seq != 0 && selected_.size() < transform_batch;
         seq = claims_[seq].next_of_key) {
        if (claims_[seq].state != Claim::State::waiting || claims_[seq].transform != Transform::pending)
            break;
        selected_.push_back(seq);
    }
}

void TransformStage::apply(TransformResults results, WallTime now)
{
    auto seq = selected_.begin();
    for (std::vector<std::string> &bodies : results.bodies) {
        // A broken transform may still skip the events that it has no use for.
        if (!bodies.empty() || ledger_.has_failed(claims_[*seq]))
            ledger_.function_succeeded(now);
        if (bodies.empty())
            claims_[*seq++].transform = Transform::skipped;
        else
            dispatcher_.set_body(*seq++, std::move(bodies.front()));
    }
    if (results.failure) {
        if (ledger_.has_failed(claims_[*seq]))
            turns_.leave_out(selected_at_, now);
        else
            turns_.first_try_failed(selected_at_, now);
        claims_[*seq].transform = Transform::failed;
        failures_[*seq] = std::move(*results.failure);
    }
    settle_decided(now);
    if (results.failure)
        ledger_.parking().pace().failure_took(now - selected_at_);
}

// Settling a claim adds or removes only later ones.
void TransformStage::settle_decided(WallTime now)
{
    const std::set<Seq> &ready = claims_.untransformed();
    for (auto next = ready.begin(); next != ready.end();) {
        const Seq seq = *next;
        const bool is_pending = claims_[seq].transform == Transform::pending;
        if (is_pending && !ledger_.route_is_held(seq)) {
            ++next;
            continue;
        }
        if (is_pending)
            ledger_.hold_back(seq, now);
        else if (const auto failure = failures_.extract(seq))
            ledger_.apply(outcome_of(seq, failure.mapped()), {&seq, 1}, now);
        else
            ledger_.filter_out(seq, now);
        next = ready.upper_bound(seq);
    }
    if (claims_.unsettled() == 0)
        failures_.clear(); // of claims that were parked behind another
}

} // namespace outbox::relay
