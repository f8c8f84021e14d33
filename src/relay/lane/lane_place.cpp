#include "relay/lane/lane_place.hpp"

#include "relay/store/parked_table.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "utils/timestamp.h"
}

namespace outbox::relay {

namespace {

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
    if (!place.progress_recorded) // once: the next record is of the new timeline
        say_restored(identity, place.progress);
    return place;
}

bool record(const LaneIdentity &identity, LanePlace &place)
{
    bool all = false;
    bool some = false;
    ++place.progress.seq;
    in_transaction("recording progress", [&] {
        require_extension(identity);
        all = place.changes.empty() || lock_parked(identity.relay_id);
        some = all || (!place.progress_recorded && place.changes.only_park());
        if (!some)
            return;
        log::record_progress(identity.relay_id, identity.lane, all ? place.progress : without_parked(place));
        record_tally(identity.relay_id, identity.lane, place.tally);
        if (all)
            write_parked(identity.relay_id, place.changes);
    });
    if (some) {
        place.progress_recorded = true;
        place.tally = {};
    }
    if (all)
        place.changes.clear();
    return all;
}

} // namespace outbox::relay
