#include "relay/flow/ledger.hpp"

#include "relay/message/envelope.hpp"

namespace outbox::relay {

using transport::Outcome;

namespace {

constexpr std::size_t max_warned_routes = 100;

Parking::Refuser refuser_of(const Outcome &outcome)
{
    return outcome.kind == Outcome::Kind::refused ? Parking::Refuser::broker : Parking::Refuser::function;
}

} // namespace

Ledger::Ledger(const FlowConfig &config, LanePlace &place, stats::LaneCounts &counts, Report report,
               OtherLanesFail other_lanes_fail)
    : config_(config), place_(place), counts_(counts), report_(std::move(report)),
      other_lanes_fail_(std::move(other_lanes_fail)), claims_(place.progress.highest, config.ordering),
      parking_(config.parking, place.changes)
{
}

bool Ledger::add(Claim claim, WallTime now)
{
    place_.progress.highest = std::max(place_.progress.highest, claim.id);
    if (!given_up(claim)) {
        const std::string &route = claim.message->routing_key;
        if (!parking_.holds_key(claim.key) && !parking_.holds_route(claim.id, route)) {
            claims_.add(std::move(claim));
            return true;
        }
        parking_.put_new_behind({claim.id, claim.key, route, false, claim.bytes, claim.origin}, now);
    }
    count_settled(claim);
    claims_.add_settled(claim.id);
    return false;
}

void Ledger::add_retry(Claim claim)
{
    claim.parked = true;
    claim.out_before |= parking_.was_refused(claim.id);
    if (parking_.late(claim.id)) {
        mark_late(claim);
        if (config_.options.kind == RelayKind::handler || claim.transform == Claim::Transform::pending)
            add_late_member(claim.message.edit().body);
    }
    claims_.add(std::move(claim));
}

void Ledger::add_probe(Claim claim)
{
    if (given_up(claim) || claims_.has_key(claim.key))
        return;
    claim.is_ahead = has_probe_ = true;
    claims_.add(std::move(claim));
}

void Ledger::add_filtered(const Tally &filtered)
{
    place_.progress.highest = std::max(place_.progress.highest, filtered.last());
    claims_.pass_over(filtered.last());
    counts_.filtered += filtered.total();
    place_.tally.add(filtered);
}

void Ledger::reload(Parking parking, std::vector<log::EventId> skipped, bool probe_now, WallTime now)
{
    parking.take_history(parking_);
    parking.begin(now, probe_now);
    parking_ = std::move(parking);
    skipped_ = std::move(skipped);
    claims_.for_each_unsettled([&](const Claim &claim) {
        if (claim.parked && parking_.contains(claim.id))
            parking_.loaded(claim.id);
        if (parking_.has_rows_on_disk() && claim.key)
            parking_.expect_rows(*claim.key);
    });
    for (const Seq seq : claims_.find_at_rest([&](const Claim &claim) { return given_up(claim); }))
        settle(seq);
}

void Ledger::save_position(log::Position position)
{
    // Reread ids lie below those still to be reread, except for an interrupted chunk, which will be read once more.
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
    if (delivered_probe_)
        position.ahead = delivered_probe_;
    place_.progress.position = std::move(position);
}

void Ledger::save_in_doubt(const log::Position &position)
{
    std::vector<log::EventId> ids = claims_.published_ids();
    for (const log::EventId id : place_.in_doubt)
        if (position.outstanding.contains(id)) // not reread by this session
            ids.push_back(id);
    std::sort(ids.begin(), ids.end());
    place_.in_doubt = std::move(ids);
}

void Ledger::apply(const Outcome &outcome, std::span<const Seq> message, WallTime now)
{
    const bool is_refusal = outcome.kind == Outcome::Kind::refused || outcome.kind == Outcome::Kind::failed;
    const Fault fault = is_refusal ? classify_failure(outcome, message, now) : Fault::event;
    for (const Seq seq : message)
        if (outcome.kind == Outcome::Kind::confirmed)
            confirmed(seq, now);
        else if (claims_[seq].is_ahead || given_up(claims_[seq]))
            settle(seq);
        else if (is_refusal)
            refused(seq, outcome, fault, message.size(), now);
        else if (outcome.kind == Outcome::Kind::interrupted)
            claims_.came_back(seq);
        else if (outcome.kind == Outcome::Kind::unfit)
            unfit(seq, outcome, message.size(), now);
        else
            unroutable(seq, outcome, now);
}

void Ledger::confirmed(Seq seq, WallTime now)
{
    const Claim &claim = claims_[seq];
    counts_.order_breaks += claim.late ? 1 : 0;
    counts_.delivered.add();
    counts_.delays.add(now.time_since_epoch().count() - claim.created_at);
    counts_.commit_delays.add(now.time_since_epoch().count() - claim.committed_at);
    if (!claim.parked && !given_up(claim))
        place_.tally.add(claim.id, claim.message->type);
    if (!parking_.empty() || !parking_.circuits().empty()) {
        parking_.delivered(event_of(seq), now);
        if (config_.ordering == Ordering::pipelined)
            parking_.overtaken(claim.key, claim.id);
    }
    if (claim.key)
        parking_.circuits().hints().delivered(*claim.key);
    reopeners_.erase(claim.id);
    place_.warned_of.erase(claim.message->routing_key);
    if (claim.is_ahead) { // no range of outstanding IDs may include it later
        place_.progress.highest = std::max(place_.progress.highest, claim.id);
        ++place_.progress.settled;
        delivered_probe_ = claim.id;
        claims_.pass_over(claim.id);
    }
    count_settled(claim);
    claims_.confirmed(seq);
}

void Ledger::unroutable(Seq seq, const Outcome &outcome, WallTime now)
{
    const Claim &claim = claims_[seq];
    const bool discard = config_.on_unroutable == OnUnroutable::discard && outcome.kind != Outcome::Kind::denied;
    if (place_.warned_of.size() < max_warned_routes && place_.warned_of.insert(claim.message->routing_key).second)
        report(seq, ": " + outcome.error,
               discard ? "Events of this routing key are discarded (option on_unroutable)." : outcome.hint,
               outcome.error);
    if (discard) {
        ++counts_.discarded;
        place_.tally.note_discarded(claim.id);
        if (!claim.parked)
            place_.tally.add(claim.id, claim.message->type);
        parking_.delivered(event_of(seq), now); // releases the events behind it
        return settle(seq);
    }
    if (parking_.returned(event_of(seq), outcome.error, now) == Parking::Fate::dead)
        report(seq, " is dead: " + outcome.error, dead_letters_hint, "dead");
    // An expired event that does not block its key leaves the retries behind it loaded.
    if (claim.parked && !parking_.contains(claim.id))
        return settle(seq);
    set_aside(seq, now);
}

Fault Ledger::classify_failure(const Outcome &outcome, std::span<const Seq> message, WallTime now)
{
    const Claim &first = claims_[message.front()];
    const std::string &route = first.message->routing_key;
    if (first.is_ahead || given_up(first))
        return Fault::destination; // which charges none of the message's other events
    if (outcome.kind == Outcome::Kind::refused)
        last_refusal_ = "event " + first.message->message_id + ": " + outcome.error;
    // An event reopens a circuit only once, because the refusal may be its own fault.
    const bool is_full_again = outcome.kind == Outcome::Kind::refused && message.size() == 1 &&
                               !parking_.circuits().is_open(route) && parking_.is_recovering(route, first.bytes) &&
                               reopeners_.insert(first.id).second;
    const Fault fault = parking_.judge(event_of(message.front()), refuser_of(outcome), is_full_again, now);
    if (fault == Fault::destination || !other_lanes_fail_)
        return fault;
    const auto circuit = outcome.kind == Outcome::Kind::refused ? std::string_view(route) : Circuits::function;
    return other_lanes_fail_(parking_.circuits().policy(circuit), fault) ? Fault::destination : fault;
}

void Ledger::refused(Seq seq, const Outcome &outcome, Fault fault, std::size_t events, WallTime now)
{
    // An event stays untried until it has failed alone, or probes would take it for the bad ones beside it.
    if (events > 1 && !(has_failed(claims_[seq]) && parking_.circuits().is_open(claims_[seq].message->routing_key)))
        return split(seq, events);
    if (parking_.refused(event_of(seq), outcome.error, now, fault, refuser_of(outcome)) == Parking::Fate::dead)
        report(seq, " is dead, as its attempts are used up: " + outcome.error, dead_letters_hint, "dead");
    else
        report(seq, ": " + outcome.error, outcome.hint, "refused");
    set_aside(seq, now);
}

void Ledger::unfit(Seq seq, const Outcome &outcome, std::size_t events, WallTime now)
{
    if (events > 1)
        return split(seq, events);
    parking_.unfit(event_of(seq), outcome.error, now);
    const std::string hint = *outcome.hint != '\0'
                                 ? outcome.hint
                                 : "Check the message against the broker's limits and outbox_relay.max_message_size.";
    report(seq, " is dead: " + outcome.error, hint + " " + dead_letters_hint, "dead");
    set_aside(seq, now);
}

void Ledger::split(Seq seq, std::size_t events)
{
    claims_[seq].at_most = static_cast<std::uint32_t>((events + 1) / 2);
    claims_.came_back(seq);
}

void Ledger::filter_out(Seq seq, WallTime now)
{
    const Claim &claim = claims_[seq];
    if (!claim.is_ahead && !given_up(claim)) {
        ++counts_.filtered;
        if (claim.parked)
            parking_.skipped(event_of(seq), now);
        else
            place_.tally.add(claim.id, claim.message->type);
    }
    settle(seq);
}

void Ledger::function_succeeded(WallTime now)
{
    parking_.circuits().succeeded(Circuits::function, {}, now);
}

bool Ledger::has_failed(const Claim &claim) const
{
    return claim.parked && parking_.contains(claim.id) && parking_.was_refused(claim.id);
}

bool Ledger::route_is_held(Seq seq) const
{
    return !claims_[seq].is_ahead && parking_.holds_route(claims_[seq].id, claims_[seq].message->routing_key);
}

void Ledger::hold_back(Seq seq, WallTime now)
{
    parking_.put_behind(event_of(seq), now);
    set_aside(seq, now);
}

void Ledger::expire_unroutable(WallTime now)
{
    if (const std::size_t dead = parking_.expire(now); dead > 0)
        report_({{},
                 std::to_string(dead) + " events are dead, as no queue took them within unroutable_ttl",
                 dead_letters_hint,
                 "dead"});
}

// A user has discarded or skipped it.
bool Ledger::given_up(const Claim &claim) const
{
    if (claim.parked)
        return !parking_.contains(claim.id);
    return std::ranges::binary_search(skipped_, claim.id) || parking_.contains(claim.id);
}

Parking::Event Ledger::event_of(Seq seq) const
{
    const Claim &claim = claims_[seq];
    return {claim.id,    claim.key,   claim.message->routing_key, claim.late || claims_.overtaken(seq),
            claim.bytes, claim.origin};
}

void Ledger::count_settled(const Claim &claim)
{
    place_.progress.settled += claim.parked || claim.is_ahead ? 0 : 1; // a parked event was counted when it was parked
    has_probe_ &= !claim.is_ahead;
    place_.progress_recorded = false;
}

void Ledger::settle(Seq seq)
{
    count_settled(claims_[seq]);
    claims_.settled(seq);
}

// The event is now parked or dead. If it blocks its key, the key's later claims are parked too.
void Ledger::set_aside(Seq seq, WallTime now)
{
    if (!parking_.holds_key(claims_[seq].key))
        return settle(seq);
    for (const Seq each : claims_.with_followers(seq)) {
        if (each != seq && claims_[each].parked)
            parking_.unload(claims_[each].id, now);
        else if (each != seq)
            parking_.put_behind(event_of(each), now);
        settle(each);
    }
}

void Ledger::report(Seq seq, const std::string &what, const std::string &hint, const std::string &topic) const
{
    const std::string &event_id = claims_[seq].message->message_id;
    report_({event_id, "event " + event_id + what, hint, topic});
}

} // namespace outbox::relay
