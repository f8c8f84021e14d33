// The lane loop (docs/internals/architecture.md has the states of a lane as one picture):
//
//   take what the broker answered -> settle, or set aside -> record progress when due -> publish what is allowed,
//   reading on when the claims are used up -> wait for the broker, a commit, or the next thing due
//
// The log is read in session_reading.cpp, and what goes out next is chosen in session_publishing.cpp; messages of
// several events are in session_batch.cpp, what happens to events that do not get through is in session_parking.cpp,
// and what outbox.stats() has of all that in session_display.cpp.
#include "relay/lane/session.hpp"

#include "pg/guard.hpp"
#include "pg/settings.hpp"
#include "relay/store/claim_board.hpp"
#include "worker/crash_mark.hpp"
#include "worker/registry.hpp"
#include "worker/worker.hpp"

#include <algorithm>
#include <new>

extern "C" {
#include "utils/timestamp.h"
}

namespace outbox::relay {

namespace settings = pg::settings;
using transport::Clock;
using transport::Outcome;
using namespace std::chrono_literals;

namespace {

constexpr auto probe_after_first = 1s; // a lane that holds tries one message after this,
constexpr auto probe_after_most = 30s; // doubling up to this
constexpr std::chrono::milliseconds idle_record_interval = 20ms;
constexpr std::chrono::microseconds record_time_per_change = 100us;
constexpr auto goodbye_limit = 200ms;
constexpr auto longest_wait = 1s; // the server must be attended at least this often
// Over its memory limit, a lane relays for so long all the same: with a limit below what every lane needs, it would do
// nothing but end and start.
constexpr std::chrono::seconds least_life{5};

std::int64_t unix_microseconds()
{
    using namespace std::chrono;
    return duration_cast<microseconds>(system_clock::now().time_since_epoch()).count();
}

} // namespace

Session::Session(const LaneIdentity &identity, int slot, const LaneConfig &config, std::uint32_t changes,
                 transport::AmqpPublisher &publisher, LanePlace &place, LaneDisplay &display)
    : identity_(identity), slot_(slot), config_(config), place_(place), display_(display), publisher_(publisher),
      wait_set_(publisher_.socket()), reader_(place.progress.position, config.limit),
      claims_(place.progress.highest, config.ordering), batches_(config.batch), parking_(config.parking, place.changes),
      pace_(config.max_in_flight, place.careful || !place.progress.position.outstanding.empty(),
            Backoff(probe_after_first, probe_after_most, static_cast<unsigned>(MyProcPid))),
      rate_(config.max_rate), depth_gate_(config.depths), settled_recorded_(place.progress.settled),
      reclaims_seen_(lane_entry(slot).reclaim_requests), changes_seen_(changes)
{
}

Session::~Session()
{
    show_no_claims(slot_);
    stats::LaneStats &shown = display_.counts();
    shown.in_flight = shown.claimed = shown.oldest_claim = 0;
    try {
        update_place();
        place_.in_doubt = in_doubt();
        place_.careful = !place_.in_doubt.empty();
    } catch (const std::bad_alloc &) {
        place_.careful = true; // an older place is as good: what was published since is sent again
    }
}

// What was published and not answered, ascending. What an earlier session left so, and this one has not read again,
// still is.
std::vector<log::EventId> Session::in_doubt() const
{
    std::vector<log::EventId> ids = claims_.published_ids();
    for (const log::EventId id : place_.in_doubt)
        if (reader_.position().outstanding.contains(id))
            ids.push_back(id);
    std::sort(ids.begin(), ids.end());
    return ids;
}

void Session::update_place()
{
    log::Position position = reader_.position();
    // What was read again lies below what of the outstanding has not been read again yet; but for a chunk that was left
    // in the middle, which is to be read once more.
    const auto &unread = position.outstanding.ranges();
    const log::IdRanges claimed = claims_.outstanding();
    log::IdRanges outstanding;
    for (const auto &range : claimed.ranges())
        if (unread.empty())
            outstanding.append(range.first, range.last);
        else if (range.first < unread.front().first)
            outstanding.append(range.first, std::min(range.last, log::EventId{unread.front().first.value - 1}));
    for (const auto &range : unread)
        outstanding.append(range.first, range.last);
    position.outstanding = std::move(outstanding);
    place_.progress.position = std::move(position);
}

Session::End Session::run()
{
    std::exception_ptr failure;
    try {
        const End end = relay();
        if (end != End::reclaimed)
            finish();
        return end;
    } catch (const transport::Error &error) {
        place_.one_is_unfit = error.kind() == transport::Error::Kind::unfit;
        throw; // the connection is of no more use
    } catch (...) {
        failure = std::current_exception();
    }
    finish();
    std::rethrow_exception(failure);
}

Session::End Session::relay()
{
    if (!refresh_parking())
        throw Busy(parked_are_locked);
    for (;;) {
        if (const auto end = end_requested())
            return *end;
        if (parking_changed_ && Clock::now() >= refresh_at_) {
            parking_changed_ = !refresh_parking();
            refresh_at_ = Clock::now() + record_interval(); // if it has to be tried again
        }
        take_outcomes();
        check_confirm_timeout();
        expire_unroutable();
        record_progress_if_due();
        if (is_drained())
            throw Dismissed("everything up to the change of the number of lanes is settled");
        publish_what_is_allowed();
        hand_over();
        show();
        wait();
    }
}

std::optional<Session::End> Session::end_requested()
{
    const bool settings_read = attend_server();
    outlive_crashes();
    if (stop_requested())
        return End::stopped;
    if (publisher_.blocked() || depth_gate_.closed() || pace_.state() == Pace::State::holding || parking_.full())
        hear_of_changes();
    if (reclaims_seen_ != lane_entry(slot_).reclaim_requests)
        return End::reclaimed;
    const std::int64_t memory_limit = settings::worker_memory_limit * 1024L;
    if (memory_limit > 0 && display_.counts().memory > memory_limit &&
        Clock::now() - lane_entry(slot_).attached_at > least_life)
        return End::oversized;
    const auto changes = config_changes();
    if (settings_read || changes != changes_seen_) {
        if (load_config(identity_) != config_)
            return End::reconfigured;
        if (changes != changes_seen_) {
            parking_changed_ = true;
            refresh_at_ = {};
        }
        changes_seen_ = changes;
    }
    return std::nullopt;
}

void Session::take_outcomes()
{
    const SendWatch::Guard guard;
    publisher_.advance([this](const Outcome &outcome) { take_outcome(outcome); });
    depth_gate_.look_at(publisher_.queue_depths());
}

void Session::take_outcome(const Outcome &outcome)
{
    stats::LaneStats &counts = display_.counts();
    counts.confirmed += outcome.kind == Outcome::Kind::confirmed ? 1 : 0;
    counts.returned += outcome.kind == Outcome::Kind::returned ? 1 : 0;
    counts.refused += outcome.kind == Outcome::Kind::refused ? 1 : 0;
    if (outcome.kind == Outcome::Kind::confirmed) {
        pace_.confirmed();
        refused_routes_.clear();
    }
    if (config_.options.body == Body::batch)
        return take_batch_outcome(outcome);
    const Seq seq = outcome.token;
    switch (outcome.kind) {
    case Outcome::Kind::confirmed:
        take_confirm(seq);
        break;
    case Outcome::Kind::returned:
        take_return(seq, outcome);
        break;
    case Outcome::Kind::refused:
        take_refusal(seq);
        break;
    case Outcome::Kind::unfit:
        take_unfit(seq, outcome);
        break;
    }
}

void Session::take_confirm(Seq seq)
{
    stats::LaneStats &counts = display_.counts();
    const Claim &claim = claims_[seq];
    counts.order_breaks += claim.late ? 1 : 0;
    const std::int64_t now = unix_microseconds();
    counts.delivered.add();
    counts.delays.add(now - claim.created_at);
    counts.commit_delays.add(now - claim.committed_at);
    if (!claim.parked && !given_up(claim))
        place_.tally.add(claim.id, claim.message.type);
    retries_pass_ = retries_pass_ || claim.parked;
    if (!parking_.empty()) {
        parking_.delivered(event_of(seq), wall_now());
        if (config_.ordering == Ordering::pipelined)
            parking_.overtaken(claim.key, claim.id);
    }
    for (std::set<std::string> *troubled : {&place_.warned_of, &place_.forbidden})
        if (!troubled->empty())
            troubled->erase(claim.message.routing_key);
    place_.progress.settled += claim.parked ? 0 : 1;
    place_.progress_recorded = false;
    claims_.confirmed(seq);
}

// Settled without a confirm. Of a parked one the position knows already.
void Session::settle(Seq seq)
{
    place_.progress.settled += claims_[seq].parked ? 0 : 1;
    place_.progress_recorded = false;
    claims_.settled(seq);
}

void Session::check_confirm_timeout()
{
    if (!publisher_.blocked() && publisher_.oldest_owed_for() > config_.confirm_timeout)
        throw transport::Error(transport::Error::Kind::lost, "a message was not confirmed within confirm_timeout");
}

// Everything up to the limit is settled, and on record.
bool Session::is_drained() const
{
    return reader_.at_limit() && claims_.unsettled() == 0 && place_.recorded();
}

bool Session::record_progress()
{
    update_place();
    recorded_at_ = Clock::now();
    settled_recorded_ = place_.progress.settled;
    const bool changed = !place_.changes.empty();
    const bool all = record(identity_, place_);
    if (changed)
        parked_locked_ = !all;
    return all;
}

// So many parked events have changed that they are not to be kept in memory for longer; while somebody has them locked,
// as many as may be parked.
bool Session::changes_due() const
{
    return place_.changes.size() >=
           (parked_locked_ ? config_.parking.max_parked : static_cast<std::size_t>(config_.batch_size));
}

std::chrono::milliseconds Session::record_interval() const
{
    if (parked_locked_) // each record names all that are yet to be parked: the more, the rarer
        return std::max<std::chrono::milliseconds>(
            std::chrono::milliseconds(settings::progress_interval),
            std::chrono::duration_cast<std::chrono::milliseconds>(place_.changes.size() * record_time_per_change));
    const bool idle = claims_.unsettled() == 0 && place_.progress.settled != settled_recorded_;
    return idle || changes_due() ? idle_record_interval : std::chrono::milliseconds(settings::progress_interval);
}

void Session::record_progress_if_due()
{
    if (!place_.recorded() && Clock::now() - recorded_at_ >= record_interval())
        record_progress();
}

// An orderly end: waits for the outcome of what is in flight, so that nothing of it is sent again. A broker that is
// slow is waited for as long as it goes on, unless the worker is asked to stop: then it has to be gone in time.
void Session::finish()
{
    display_.enter(stats::LaneState::stopping);
    const std::chrono::milliseconds patience(settings::stop_timeout);
    Time deadline = Clock::now() + patience;
    while (publisher_.in_flight() > 0 && Clock::now() < deadline) {
        const auto left = std::chrono::duration_cast<std::chrono::milliseconds>(deadline - Clock::now());
        wait_set_.wait(publisher_.wants_write(), std::clamp<long>(left.count(), 1, 100), Wait::confirms);
        attend_server();
        const std::size_t before = publisher_.in_flight();
        take_outcomes();
        if (publisher_.in_flight() < before && !stop_requested()) {
            deadline = Clock::now() + patience;
            display_.moved();
        }
        display_.show();
    }
    const SendWatch::Guard guard;
    publisher_.close(goodbye_limit);
}

// Milliseconds until something is due that neither the socket nor the latch announces.
long Session::wait_limit() const
{
    if (reading_on_)
        return 0;
    Time due = Clock::now() + longest_wait;
    if (all_read_)
        due = std::min(due, read_at_ + poll_.current(std::chrono::milliseconds(settings::poll_interval_min),
                                                     std::chrono::milliseconds(settings::poll_interval_max)));
    const bool may_publish = !depth_gate_.closed() && !publisher_.blocked() && !throttled_;
    if (pace_.state() == Pace::State::holding && publisher_.in_flight() == 0 && claims_.unsettled() > 0 && may_publish)
        due = std::min(due, std::max(pace_.probe_at(), Clock::now()));
    if (const auto batch = batches_.due(); batch && hungry_ && pace_.state() != Pace::State::holding)
        due = std::min(due, std::max(*batch, Clock::now()));
    if (hungry_)
        due = std::min(due, next_load());
    if (throttled_)
        due = std::min(due, std::max(rate_.next(), Clock::now()));
    if (!place_.recorded())
        due = std::min(due, recorded_at_ + record_interval());
    const auto left = std::chrono::ceil<std::chrono::milliseconds>(due - Clock::now());
    return std::max<long>(left.count(), 0);
}

void Session::wait()
{
    wait_set_.wait(publisher_.wants_write(), wait_limit(), display_.awaits());
    const auto poll = poll_.current(std::chrono::milliseconds(settings::poll_interval_min),
                                    std::chrono::milliseconds(settings::poll_interval_max));
    // Since the log was read. A lane that holds has time: it would read on and never try a message.
    const bool committed = !lane_entry(slot_).sleeping && pace_.state() != Pace::State::holding;
    if (committed || Clock::now() >= read_at_ + poll)
        all_read_ = false;
}

} // namespace outbox::relay
