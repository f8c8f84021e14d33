// The next events of a lane: first the parked ones that are due, and then new ones from the log.
// After a failure, base/try_order.hpp decides instead. While the lane backs off, a batch is a single probe.
//
// A lane with a worker keeps its position and its parked events in memory. Here the next batch may go to any session,
// so each batch reads both from their tables, and its end is one more progress record. Reading writes nothing.
// C++ regime, as the owner of the log, and with the lane's locks.
#pragma once

#include "consumer/shared_lane.hpp"
#include "log/owned_event.hpp"
#include "log/read/progress.hpp"
#include "relay/flow/tally.hpp"

namespace outbox::consumer {

struct Delivery {
    relay::ParkedRow row; // as it is parked, or with only its ID and key
    bool is_retry = false;
    std::unique_ptr<const log::OwnedEvent> event;
    bool is_ahead = false; // a probe from the end of the log (relay/store/log_probes.hpp)

    // Unless the client settles it, the position has to come back for it.
    bool is_passed_in_log() const { return !is_retry && !is_ahead; }
};

// As FailingTenants names it.
int tenant_of(const Delivery &delivery);

struct Batch {
    ConsumerRelay relay;
    int lane = 0;
    std::vector<Delivery> deliveries;
    log::Progress progress; // the lane's last record, with the position behind all that was read
    Failures failures;      // before the batch
    relay::WallTime read_at;
    std::int64_t parked = 0; // the lane's parked events before the batch
    std::int64_t stored = 0; // the same by ParkedSummary, which may count too many

    // What was read, and needs no client.
    std::vector<relay::ParkedRow> waiting; // behind a parked event of their key, or passed over for a probe
    relay::Tally filtered;
    std::int64_t passed = 0; // all of these, skipped events, and those of other lanes

    bool has_moved = false; // the position differs from the record
    bool is_held = false;   // by max_parked
    bool backs_off = false;
    bool has_one_per_key = false; // see one_per_key.hpp
    // Reading has opened, advanced or closed a window. That can cost as much as the whole backlog, and every reader
    // pays it again until the position is recorded. A record leaves the deliveries outstanding, to be read by ID.
    bool has_searched = false;
};

struct BatchLimits {
    std::size_t events;
    bool has_retries = true;
    // Reading ends after so many passed events, even if it has found nothing to deliver.
    std::int64_t passed = std::numeric_limits<std::int64_t>::max();
};

// Updates the summary. `slot` is that of the lane in the registry.
Batch read_batch(const RelayState &state, int lane, int slot, const BatchLimits &limits, ParkedSummary &summary,
                 const Failures &failures);

// The other deliveries will be read again.
void keep_if(Batch &batch, const std::function<bool(const Delivery &)> &is_kept);
void keep_first(Batch &batch, std::size_t events);

} // namespace outbox::consumer
