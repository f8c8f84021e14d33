// What a session does with events that do not get through: they are parked in memory (parking.hpp), and in the table
// with the next record of progress; what is due is loaded again as claims.
#include "relay/lane/session.hpp"

#include "pg/settings.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/worker.hpp"

#include <algorithm>

namespace outbox::relay {

namespace settings = pg::settings;
using transport::Clock;
using namespace std::chrono_literals;

namespace {

constexpr auto load_interval = 20ms;
constexpr std::size_t careful_load = Pace::refusals_to_hold / 2;
constexpr auto least_expiry_interval = 100ms;
constexpr auto longest_expiry_interval = 60s;
constexpr std::size_t most_warnings = 100; // of different routing keys
constexpr std::size_t most_routes_shown = 3;

constexpr const char *dead_hint = "Use outbox.redrive() to resend dead events or outbox.discard() to delete them.";
constexpr const char *full_queue_hint =
    "Check for a full queue with the overflow policy reject-publish. The message is retried automatically.";

} // namespace

// Reads the table again, and drops the claims that somebody has given up meanwhile. False: not now.
bool Session::refresh_parking()
{
    if (!place_.changes.empty() && !record_progress())
        return false;
    Parking fresh(config_.parking, place_.changes);
    in_transaction("reading parked events", [&] {
        require_extension(identity_);
        if (!config_.parking.dead_blocks)
            release_dead(identity_.relay_id);
        load_parked(identity_.relay_id, [&](const ParkedRow &row) {
            if (lane_of(row.key, row.id, config_.lanes) == identity_.lane)
                fresh.restore(row);
        });
        skipped_ = load_skipped(identity_.relay_id);
    });
    fresh.begin(wall_now(), parking_changed_);
    parking_ = std::move(fresh);
    claims_.for_each_unsettled([&](const Claim &claim) {
        if (claim.parked && parking_.contains(claim.id))
            parking_.loaded(claim.id);
    });
    for (const Seq seq : claims_.find_at_rest([&](const Claim &claim) { return given_up(claim); }))
        settle(seq);
    pace_.probe_now(Clock::now());
    load_after_ = {};
    parked_locked_ = false;
    return true;
}

// Somebody has discarded or skipped it.
bool Session::given_up(const Claim &claim) const
{
    if (claim.parked)
        return !parking_.contains(claim.id);
    return std::binary_search(skipped_.begin(), skipped_.end(), claim.id) || parking_.contains(claim.id);
}

// It has to wait for events that are parked.
bool Session::is_held(const Claim &claim) const
{
    return !parking_.empty() && !parking_.contains(claim.id) &&
           (parking_.holds_key(claim.key) || parking_.holds_route(claim.id, claim.message.routing_key));
}

Parking::Event Session::event_of(Seq seq)
{
    const Claim &claim = claims_[seq];
    return {claim.id, claim.key, claim.message.routing_key, claim.late || claims_.overtaken(seq)};
}

LogScope Session::log_about(Seq seq) const
{
    return LogScope(
        {.relay = identity_.relay_name, .lane = identity_.lane, .event_id = claims_[seq].message.message_id});
}

void Session::take_return(Seq seq, const transport::Outcome &outcome)
{
    const LogScope scope = log_about(seq);
    pace_.returned();
    if (given_up(claims_[seq]))
        return settle(seq);

    const Claim &claim = claims_[seq];
    const std::string &routing_key = claim.message.routing_key;
    const std::string error = "no queue takes it: " + std::to_string(outcome.reply_code) + " " + outcome.reply_text +
                              ", exchange \"" + config_.target.exchange + "\", routing key \"" + routing_key + "\"";
    constexpr std::uint16_t access_refused = 403; // somebody has to mend that, and wants the event then
    const bool discards = config_.on_unroutable == OnUnroutable::discard && outcome.reply_code != access_refused;
    if (outcome.reply_code == access_refused)
        place_.forbidden.insert(routing_key);
    if (place_.warned_of.size() < most_warnings && place_.warned_of.insert(routing_key).second)
        display_.error("event " + claim.message.message_id + ": " + error,
                       discards ? "Events of this routing key are discarded (option on_unroutable)."
                                : "Bind a queue for this routing key. Its events are parked until then.",
                       error);
    if (discards) {
        ++display_.counts().discarded;
        if (!claim.parked)
            place_.tally.add(claim.id, claim.message.type);
        parking_.delivered(event_of(seq), wall_now()); // as good as: those behind it need not wait
        return settle(seq);
    }
    if (parking_.returned(event_of(seq), error, wall_now()) == Parking::Fate::dead)
        display_.error("event " + claim.message.message_id + " is dead: " + error, dead_hint, "dead");
    set_aside(seq);
}

std::string Session::refusal_of(Seq seq) const
{
    return "the broker refused it (basic.nack), exchange \"" + config_.target.exchange + "\", routing key \"" +
           claims_[seq].message.routing_key + "\"";
}

void Session::hold(const std::string &what, const std::string &error)
{
    held_reason_ = what + ": " + error;
    display_.error(held_reason_, full_queue_hint, "holding");
}

void Session::take_refusal(Seq seq)
{
    const LogScope scope = log_about(seq);
    refused_routes_.insert(claims_[seq].message.routing_key);
    retries_pass_ = retries_pass_ && !claims_[seq].parked;
    const bool holds = pace_.refused(Clock::now());
    if (given_up(claims_[seq]))
        return settle(seq);

    const std::string error = refusal_of(seq);
    const std::string event = "event " + claims_[seq].message.message_id;
    if (holds) {
        hold(event, error);
        return claims_.came_back(seq);
    }
    if (parking_.refused(event_of(seq), error, wall_now()) == Parking::Fate::dead)
        display_.error(event + " is dead, as its attempts are used up: " + error, dead_hint, "dead");
    else
        display_.error(event + ": " + error, full_queue_hint, "refused");
    set_aside(seq);
}

void Session::take_unfit(Seq seq, const std::string &reason)
{
    const LogScope scope = log_about(seq);
    if (given_up(claims_[seq]))
        return settle(seq);
    parking_.unfit(event_of(seq), reason, wall_now());
    display_.error("event " + claims_[seq].message.message_id + " is dead: " + reason,
                   "Check the message against the broker's limits and outbox_relay.max_message_size. " +
                       std::string(dead_hint),
                   "dead");
    set_aside(seq);
}

void Session::take_unfit(Seq seq, const transport::Outcome &outcome)
{
    take_unfit(seq, "the broker does not take it: " + std::to_string(outcome.reply_code) + " " + outcome.reply_text);
}

// Its routing key is held by now: it is not sent.
void Session::hold_back(Seq seq)
{
    parking_.put_behind(event_of(seq), wall_now());
    set_aside(seq);
}

// A lane that is to end puts what full queues do not take into the table, for the lanes that follow, and goes on with
// the rest. It tries other routing keys without a pause; if many were refused, it takes all for refused.
void Session::hand_over()
{
    if (!config_.limit || pace_.state() != Pace::State::holding || publisher_.in_flight() > 0)
        return;
    const bool all = refused_routes_.size() >= Pace::refusals_to_hold;
    const auto is_untried = [this](const Claim &claim) {
        return claim.state != Claim::State::waiting && !refused_lately(claim);
    };
    for (const Seq seq : claims_.find_at_rest([&](const Claim &claim) { return all || refused_lately(claim); }))
        if (claims_.rests_still(seq) && (reader_.at_limit() || !parking_.full()))
            hold_back(seq);
    if (claims_.unsettled() == 0)
        reading_on_ = read_more() || reading_on_;
    else if (!claims_.find_at_rest(is_untried).empty())
        pace_.probe_now(Clock::now());
}

// The claim's event was parked, or is dead. If its key is held now, those behind it are parked with it.
void Session::set_aside(Seq seq)
{
    if (!parking_.holds_key(claims_[seq].key))
        return settle(seq);
    for (const Seq each : claims_.with_followers(seq)) {
        const Claim &claim = claims_[each];
        if (each != seq && claim.parked)
            parking_.unload(claim.id, wall_now());
        else if (each != seq)
            parking_.put_behind(event_of(each), wall_now());
        settle(each);
    }
}

// Parked events are due: while the lane holds, some of a routing key that was not refused since the last confirm.
bool Session::may_load() const
{
    if (next_load() > Clock::now())
        return false;
    const WallTime now = wall_now();
    return pace_.state() != Pace::State::holding ||
           parking_.next_due(now, refused_routes_).value_or(WallTime::max()) <= now;
}

// Loads what is due as claims. False: nothing was.
bool Session::load_due()
{
    if (!may_load())
        return false;
    load_after_ = Clock::now() + load_interval;
    // What was parked since the last record is not in the table yet.
    if (!place_.changes.empty() && !record_progress()) {
        load_after_ = Clock::now() + record_interval();
        return false;
    }

    // A few between new events, as long as they are refused again: many in a row would hold the lane.
    const bool holds = pace_.state() == Pace::State::holding;
    const std::size_t most = retries_pass_ && !holds ? static_cast<std::size_t>(config_.batch_size) : careful_load;
    const std::size_t room = static_cast<std::size_t>(settings::max_claims) - claims_.unsettled();
    std::vector<log::EventId> ids;
    std::vector<Claim> batch;
    std::optional<log::EventId> last;
    in_transaction("reading parked events", [&] {
        require_extension(identity_);
        // Whoever decides about them does so before they are sent, and what became of them can be recorded.
        parked_locked_ = !lock_parked(identity_.relay_id);
        if (parked_locked_)
            return;
        ids = parking_.due(std::min(room, most), wall_now(), holds ? refused_routes_ : std::set<std::string>{});
        std::sort(ids.begin(), ids.end());
        last = read_parked(identity_.relay_id, ids, settings::kilobytes(settings::batch_bytes),
                           [&](const log::EventView &event) {
                               batch.push_back(make_claim(event));
                               batch.back().parked = true;
                           });
    });
    if (parked_locked_)
        load_after_ = Clock::now() + record_interval();
    add_loaded(ids, std::move(batch), last);
    return !ids.empty();
}

// last: the ids behind it were not read.
void Session::add_loaded(const std::vector<log::EventId> &ids, std::vector<Claim> batch,
                         std::optional<log::EventId> last)
{
    auto claim = batch.begin();
    for (const log::EventId id : ids) {
        if (claim != batch.end() && claim->id == id) {
            if (parking_.late(id))
                mark_late(*claim);
            claims_.add(std::move(*claim++));
        } else if (last && id > *last) {
            parking_.unload(id, wall_now());
        } else {
            parking_.forget(id, wall_now());
        }
    }
}

// When load_due() has something to do; Time::max(): nothing waits for a time, or there is no room for it.
Session::Time Session::next_load() const
{
    const WallTime now = wall_now();
    const auto due = parking_.next_due(now);
    // What an earlier session left unsettled comes first: it may be of the same key, and before the parked event.
    if (!due || !has_room() || reader_.rereading())
        return Time::max();
    // A lane that is to end leaves them to those that follow, unless they keep it from reading on.
    if (config_.limit && (reader_.at_limit() || !parking_.full()))
        return Time::max();
    return *due <= now ? load_after_ : std::max<Time>(load_after_, Clock::now() + (*due - now));
}

void Session::expire_unroutable()
{
    if (parking_.empty() || Clock::now() < expire_at_)
        return;
    if (const std::size_t dead = parking_.expire(wall_now()); dead > 0)
        display_.error(std::to_string(dead) + " events are dead, as no queue took them within unroutable_ttl",
                       dead_hint, "dead");
    expire_at_ = Clock::now() + std::clamp<Clock::duration>(config_.parking.unroutable_ttl / 10, least_expiry_interval,
                                                            longest_expiry_interval);
}

// What the lane cannot get rid of, in a few words; empty: nothing.
std::string Session::parking_detail() const
{
    std::string detail;
    if (parking_.full())
        detail = std::to_string(parking_.size()) + " events are parked (max_parked)";
    std::string routes;
    for (const std::string &name : parking_.held_routes(most_routes_shown))
        routes.append(routes.empty() ? "no queue takes routing key \"" : "\", \"").append(name);
    if (!routes.empty())
        detail.append(detail.empty() ? "" : "; ").append(routes).append("\"");
    if (parked_locked_)
        detail.append(detail.empty() ? "" : "; ").append(parked_are_locked);
    return detail;
}

} // namespace outbox::relay
