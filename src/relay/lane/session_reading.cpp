// How a session reads the log: a chunk at a time, in a transaction of its own, into claims.
#include "relay/lane/session.hpp"

#include "pg/settings.hpp"
#include "relay/store/claim_board.hpp"
#include "relay/message/message.hpp"
#include "worker/registry.hpp"
#include "relay/store/relay_table.hpp"
#include "worker/worker.hpp"

#include <algorithm>

namespace outbox::relay {

namespace settings = pg::settings;
using transport::Clock;

namespace {

// A claim that was settled is kept until all before it are: so many events may lie between the oldest unsettled one
// and the newest, in multiples of max_claims.
constexpr std::size_t span_limit = 4;

} // namespace

Claim Session::make_claim(const log::EventView &event) const
{
    Claim claim;
    claim.id = event.id;
    claim.key = ordering_key_of(event);
    claim.created_at = event.created_at;
    claim.committed_at = event.committed_at;
    claim.claimed_at = Clock::now();
    claim.message.routing_key = config_.options.routing_key.expand(event);
    if (is_held(claim))
        return claim; // its message is not needed now
    claim.message = make_message(event, config_.options, config_.log);
    claim.bytes = claim.message.body.size();
    claim.out_before = std::binary_search(place_.in_doubt.begin(), place_.in_doubt.end(), event.id);
    claim.alone = (claim.out_before && place_.one_is_unfit) || place_.forbidden.contains(claim.message.routing_key);
    claim.at_most = claim.alone ? 1 : 0;
    return claim;
}

bool Session::has_room() const
{
    const auto max_claims = static_cast<std::size_t>(settings::max_claims);
    return claims_.unsettled() < max_claims && claims_.span() < span_limit * max_claims &&
           claims_.bytes() < settings::kilobytes(settings::max_claims_size);
}

// There is more in the log, and it may be claimed.
bool Session::may_read() const
{
    // What is put behind others at once is no claim: without the last condition nothing would limit it. What an earlier
    // session left is read in any case, as no parked event is loaded before.
    return !all_read_ && !reader_.at_limit() && has_room() && (!parking_.full() || reader_.rereading()) &&
           !changes_due();
}

// Reads the next chunk of the log. Returns false if nothing was read.
bool Session::read_more()
{
    if (!may_read())
        return false;

    // Before the log is read: whoever commits from now on sets the latch, and the next wait ends at once.
    lane_entry(slot_).sleeping = true;
    const log::WindowReader::Limits limits{
        .rows = std::min(config_.batch_size, settings::max_claims - static_cast<std::int64_t>(claims_.unsettled())),
        .bytes = settings::kilobytes(settings::batch_bytes)};
    // The reader moves on only with the claims: an error after it has read, at the commit or for want of memory, would
    // otherwise pass over a batch. A claim that it leaves behind was not published, and is read again.
    log::WindowReader reader = reader_;
    const bool again = reader.rereading();
    std::vector<Claim> batch;
    batch.reserve(static_cast<std::size_t>(limits.rows));
    auto chunk = log::WindowReader::Chunk::more;
    Tally filtered;
    bool passed_over = false; // of other lanes
    bool outdated = false;
    in_transaction("reading the log", [&] {
        require_extension(identity_);
        chunk = reader.read(limits, [&](const log::EventView &event) {
            if (lane_of(ordering_key_of(event), event.id, config_.lanes) != identity_.lane)
                passed_over = true;
            else if (config_.options.filter.passes(event))
                batch.push_back(make_claim(event));
            else
                filtered.add(event.id, event.event_type);
        });
        // A transaction may have changed the filter, and written what only the new one lets through.
        outdated = filtered.total() > 0 && parse_options(load_options(identity_.relay_id)) != config_.options;
    });
    // Read by options that were changed before some of it was committed: it is read again by the new ones.
    if (outdated)
        changes_seen_ = config_changes() - 1; // they may have been changed behind our back
    if (config_changes() != changes_seen_)
        return false;
    const bool found = !batch.empty();
    if (found)
        show_claims(slot_, batch.front().id, batch.back().id, reader.position().newest(), again);
    add_read(std::move(batch));
    reader_ = std::move(reader);
    all_read_ = chunk == log::WindowReader::Chunk::all_read;
    read_at_ = Clock::now();
    pass_over(filtered);
    // Or what was passed over would count as backlog, and be read again; and so would all that lies in a window.
    if (filtered.total() > 0 || passed_over || reader_.at_limit() || reader_.position().open)
        place_.progress_recorded = false;
    found ? poll_.found() : poll_.found_nothing();
    return found || !all_read_;
}

// What the filter leaves out is settled by that, for good.
void Session::pass_over(const Tally &filtered)
{
    place_.progress.highest = std::max(place_.progress.highest, filtered.last());
    claims_.pass_over(filtered.last());
    display_.counts().filtered += filtered.total();
    place_.tally.add(filtered);
}

// Those that have to wait for parked ones become no claims.
void Session::add_read(std::vector<Claim> batch)
{
    for (Claim &claim : batch) {
        place_.progress.highest = std::max(place_.progress.highest, claim.id);
        const bool held = is_held(claim);
        if (!held && !given_up(claim)) {
            claims_.add(std::move(claim));
            if (const auto behind = claims_.newest_behind_gathered())
                expect(behind->first, behind->second);
            continue;
        }
        if (held)
            parking_.put_behind({claim.id, claim.key, claim.message.routing_key}, wall_now());
        ++place_.progress.settled;
        place_.progress_recorded = false;
        claims_.add_settled(claim.id);
    }
}

} // namespace outbox::relay
