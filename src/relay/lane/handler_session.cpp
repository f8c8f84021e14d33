// The session of a relay with a handler. The handler's effects and the lane's progress commit together, so each event
// takes effect exactly once.
#include "relay/lane/session.hpp"

#include "relay/flow/slow_turns.hpp"
#include "relay/handler/runner.hpp"
#include "log/causation.hpp"
#include "relay/message/envelope.hpp"
#include "relay/message/replayed.hpp"
#include "relay/message/header_object.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/worker.hpp"

namespace outbox::relay {

namespace {

using Kind = transport::Outcome::Kind;

constexpr std::chrono::milliseconds locked_interval{100};

int depth_of(const transport::Message &message)
{
    for (const auto &[name, value] : message.headers)
        if (const auto *depth = std::get_if<std::int64_t>(&value); depth != nullptr && name == log::depth_header)
            return static_cast<int>(*depth);
    return 0;
}

class HandlerSession final : public Session {
  public:
    explicit HandlerSession(LaneContext &lane) : Session(lane) { runner_.check(); }

  private:
    Claim make_claim(const log::EventView &event, Time now) const override;
    void deliver() override;
    Time rate_limited_until() const override { return rate_.next(); }
    void wait(const Now &now) override;
    void hold_back();
    std::vector<Seq> next_batch();
    void handle(const std::vector<Seq> &batch);
    void apply(const transport::Outcome &outcome, const Now &now);
    void show_progress(WaitReason reason);

    HandlerRunner runner_{lane_.config.options.handler};
    RateLimit rate_{lane_.config.max_rate};
    SlowTurns turns_;
    std::set<std::uint32_t> slow_tenants_;
    bool locked_out_ = false;
    bool has_failed_ = false; // the last batch
};

void HandlerSession::deliver()
{
    locked_out_ = false;
    // Failures can be slow, so new events must not wait for all the retries that have been read. Nor for one probe for
    // each chunk of a long run of bad events.
    const bool seeks_newest = ledger_.parking().circuits().any_open() && turns_.is_turn_of_newest(wall_now());
    const bool has_read = (std::exchange(has_failed_, false) || claims_.unsettled() == 0 || seeks_newest) && read();
    if (has_read)
        show_progress(WaitReason::events);
    hold_back();
    if (has_read && seeks_newest && is_behind())
        return;
    if (claims_.unsettled() > 0 && !yielding() && rate_.allows(transport::Clock::now()))
        handle(next_batch());
}

// Parks what was read before the handler's circuit opened.
void HandlerSession::hold_back()
{
    if (!ledger_.parking().circuits().any_open())
        return;
    for (const Seq seq : claims_.find_at_rest([](const Claim &) { return true; }))
        if (claims_.is_at_rest(seq) && ledger_.route_is_held(seq))
            ledger_.hold_back(seq, wall_now());
}

void HandlerSession::wait(const Now &now)
{
    const bool idle = claims_.unsettled() == 0;
    show_progress(idle || rate_.allows(now.steady) ? WaitReason::events : WaitReason::rate);
    const Time resume = locked_out_ ? now.steady + locked_interval : rate_.next();
    wait_for_latch(sleep_time(idle ? Time::max() : resume, idle, now), lane_.display.awaits());
}

Claim HandlerSession::make_claim(const log::EventView &event, Time now) const
{
    transport::Message message{.routing_key = lane_.config.options.handler.function,
                               .message_id = std::string(event.event_id),
                               .type = std::string(event.event_type)};
    if (event.headers)
        append_header_object(message.headers, *event.headers);
    append_envelope(message.body, as_original(event));
    return claim_of(event, PooledMessage(std::move(message)), now);
}

// Reading order is the order within each key. A failure ends the batch and parks the rest of its key.
// Tenants whose last call has failed slowly come last. After a failed retry, the untried keys go first.
std::vector<Seq> HandlerSession::next_batch()
{
    std::size_t room = runner_.batch_limit();
    if (const double rate = lane_.config.max_rate; rate > 0)
        room = std::min(room, 1 + static_cast<std::size_t>(rate * RateLimit::made_up_for / std::chrono::seconds(1)));
    const auto is_untried = [&](const Claim &claim) { return !ledger_.has_failed(claim); };
    std::vector<Seq> batch;
    if (!slow_tenants_.empty())
        batch =
            claims_.oldest_keys([&](const Claim &claim) { return !slow_tenants_.contains(claim.origin.tenant); }, room);
    if (batch.empty() && turns_.is_turn_of_newest(wall_now()))
        batch = claims_.newest_keys(is_untried, room);
    if (const Circuits &circuits = ledger_.parking().circuits();
        batch.empty() && !circuits.empty() && circuits.policy(Circuits::function).turn() == FailurePolicy::Try::first)
        batch = claims_.oldest_keys(is_untried, room);
    if (!batch.empty())
        return batch;
    turns_.end_turn();
    return claims_.find_at_rest([](const Claim &) { return true; }, room);
}

void HandlerSession::handle(const std::vector<Seq> &batch)
{
    std::vector<HandlerCall> calls;
    calls.reserve(batch.size());
    for (const Seq seq : batch)
        calls.push_back({claims_[seq].message->body, depth_of(*claims_[seq].message)});
    const WallTime began = wall_now();
    std::size_t handled = 0;
    const auto failure = runner_.transaction([&] {
        require_extension(lane_.identity);
        // With this lock, the checkpoint cannot be turned away, and no user can skip an event that is being handled.
        locked_out_ = !lock_parked(lane_.identity.relay_id);
        if (locked_out_ || !is_current())
            return;
        handled = runner_.run(calls);
        const Now now = Now::read();
        lane_.place.uncommitted = true;
        if (handled > 0)
            ledger_.function_succeeded(now.wall);
        for (const Seq seq : std::span(batch).first(handled))
            apply({Kind::confirmed, seq}, now);
        checkpoint().join_transaction();
    });
    if (lane_.place.uncommitted)
        checkpoint().committed();
    has_failed_ = failure.has_value();
    if (failure && !ledger_.has_failed(claims_[batch.front()]))
        turns_.first_try_failed(began, wall_now());
    else if (handled == 0)
        turns_.leave_out(began, wall_now());
    if (!failure)
        return;
    const Now now = Now::read();
    if (now.wall - began >= RetryPace::slow_failure)
        slow_tenants_.insert(claims_[batch.front()].origin.tenant);
    apply({failure->permanent ? Kind::unfit : Kind::failed, batch.front(), failure->error, failure->hint.c_str()}, now);
    ledger_.parking().pace().failure_took(now.wall - began);
}

void HandlerSession::apply(const transport::Outcome &outcome, const Now &now)
{
    stats::LaneStats &counts = lane_.display.counts();
    if (outcome.kind == Kind::confirmed)
        slow_tenants_.erase(claims_[outcome.token].origin.tenant);
    ++counts.published;
    ++(outcome.kind == Kind::confirmed ? counts.confirmed : counts.refused);
    counts.bytes += static_cast<std::int64_t>(claims_[outcome.token].bytes);
    rate_.published(1, now.steady);
    claims_.published(outcome.token);
    ledger_.apply(outcome, {&outcome.token, 1}, now.wall);
}

void HandlerSession::show_progress(WaitReason reason)
{
    lane_.display.moved(std::chrono::milliseconds(lane_.config.options.handler.timeout));
    show({.publisher = {.detail = locked_out_ ? parked_are_locked : ""}, .reason = reason});
}

} // namespace

SessionEnd run_handler_session(LaneContext &lane)
{
    return HandlerSession(lane).run();
}

} // namespace outbox::relay
