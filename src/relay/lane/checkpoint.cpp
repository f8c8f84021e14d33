#include "relay/lane/checkpoint.hpp"

#include "pg/settings.hpp"
#include "relay/store/excluded_events.hpp"
#include "relay/store/tally_table.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/notes.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "utils/timestamp.h"
}

namespace outbox::relay {

namespace {

constexpr std::chrono::milliseconds quiet_period{100}; // after it, an idle lane does not wait for progress_interval
constexpr std::chrono::microseconds time_per_change{100};

void say_restored(const LaneIdentity &identity, const log::Progress &progress)
{
    pg::call([&] {
        ereport(LOG,
                errmsg("outbox_relay: relay %s/%d resumes from progress recorded at %s on an earlier timeline",
                       identity.relay_name.c_str(), identity.lane, timestamptz_to_str(progress.recorded_at)),
                errdetail("The server was restored or promoted. Events sent after that record will be resent with a "
                          "new outbox-epoch header."));
    });
}

// Somebody is changing the parked events, so those that are to be added cannot be: they are still to be read.
log::Progress without_parked(const LanePlace &place)
{
    log::Progress progress = place.progress;
    for (const auto &[id, row] : place.changes.added())
        progress.position.outstanding.insert(id);
    return progress;
}

// If this removes any, the lane is about to load its new options, and with them the parked events.
void filter_added(int relay_id, const std::map<log::EventId, ParkedRow> &added)
{
    if (added.empty())
        return;
    auto ids = find_excluded(relay_id, load_filter(relay_id), added.begin()->first, added.rbegin()->first);
    std::erase_if(ids, [&](log::EventId id) { return !added.contains(id); });
    remove_parked(relay_id, ids);
}

void write_place(const LaneIdentity &identity, LanePlace &place, bool with_parked)
{
    ++place.progress.seq;
    log::record_progress(identity.relay_id, identity.lane, with_parked ? place.progress : without_parked(place));
    record_tally(identity.relay_id, identity.lane, place.tally);
    if (with_parked) {
        write_parked(identity.relay_id, place.changes);
        filter_added(identity.relay_id, place.changes.added());
    }
}

void mark_recorded(LanePlace &place, bool with_parked)
{
    place.progress_recorded = true;
    place.tally = {};
    if (with_parked)
        place.changes.clear();
}

} // namespace

LanePlace load_place(const LaneIdentity &identity)
{
    LanePlace place;
    in_transaction("reading progress", [&] {
        if (const auto progress = log::load_progress(identity.relay_id, identity.lane)) {
            place.progress = *progress;
            place.progress_recorded = progress->timeline == log::current_timeline();
        }
    });
    if (!place.progress_recorded && worker::notes::add("logged the earlier timeline"))
        say_restored(identity, place.progress);
    return place;
}

bool record(const LaneIdentity &identity, LanePlace &place, worker::DiskNeed need)
{
    bool all = false;
    bool some = false;
    const auto write = [&] {
        require_extension(identity);
        all = place.changes.empty() || lock_parked(identity.relay_id);
        some = all || (!place.progress_recorded && place.changes.only_park());
        if (some)
            write_place(identity, place, all);
    };
    worker::with_disk_reserve(need, [&] { in_transaction("recording progress", write); });
    if (some)
        mark_recorded(place, all);
    return all;
}

void Checkpoint::join_transaction()
{
    ledger_.save_position(position_);
    write_place(lane_.identity, lane_.place, true);
}

void Checkpoint::committed()
{
    mark_recorded(lane_.place, true);
    lane_.place.uncommitted = false;
    obstacle_ = Obstacle::none;
    written_at_ = transport::Clock::now();
}

Checkpoint::~Checkpoint()
{
    try {
        ledger_.save_position(position_);
        ledger_.save_in_doubt(position_);
    } catch (const std::bad_alloc &) {
        // The older place only causes duplicates.
    }
}

void Checkpoint::write()
{
    if (writer_)
        return writer_();
    ledger_.save_position(position_);
    written_at_ = transport::Clock::now();
    const bool is_last = ledger_.claims().unsettled() == 0 && !position_.open;
    try {
        const bool wrote_all =
            record(lane_.identity, lane_.place, is_last ? worker::DiskNeed::last_record : worker::DiskNeed::delivery);
        obstacle_ = wrote_all ? Obstacle::none : Obstacle::lock;
    } catch (const pg::Error &error) {
        if (!worker::is_disk_full(error))
            throw;
        obstacle_ = Obstacle::full_disk;
    }
}

void Checkpoint::write_if_due(Time now)
{
    if (std::exchange(settled_, lane_.place.progress.settled) != lane_.place.progress.settled)
        settled_at_ = now;
    if (now >= next_deadline())
        write();
}

bool Checkpoint::write_parked()
{
    if (!lane_.place.changes.empty() && !locked_out()) // while locked out, write_if_due() keeps trying
        write();
    return !locked_out();
}

bool Checkpoint::write_all()
{
    if (!lane_.place.recorded() && !locked_out())
        write();
    return !locked_out();
}

bool Checkpoint::buffer_full() const
{
    return lane_.place.changes.size() >= (locked_out() ? lane_.config.parking.max_parked : lane_.config.batch_size);
}

Checkpoint::Time Checkpoint::next_deadline() const
{
    if (lane_.place.recorded())
        return Time::max();
    const std::chrono::milliseconds interval(pg::settings::progress_interval);
    const Time regular =
        written_at_ + (obstacle_ == Obstacle::lock ? std::min(interval, parked_lock_interval) : interval);
    if (locked_out()) // each record lists all events yet to be parked
        return std::max(regular, written_at_ + static_cast<long>(lane_.place.changes.size()) * time_per_change);
    if (buffer_full())
        return written_at_;
    const bool idle = ledger_.claims().unsettled() == 0 && settled_at_ > written_at_;
    return idle ? std::min(regular, settled_at_ + quiet_period) : regular;
}

} // namespace outbox::relay
