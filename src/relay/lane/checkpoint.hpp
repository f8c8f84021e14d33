// Stores a lane's place, and decides when that is worth a transaction.
#pragma once

#include "relay/flow/ledger.hpp"
#include "relay/lane/lane_context.hpp"
#include "worker/disk_reserve.hpp"

namespace outbox::relay {

// The place the lane left off at; the beginning of the log if it never ran. The server's log is told if a restore or a
// promotion came between.
LanePlace load_place(const LaneIdentity &identity);

// Records the progress and the changes of parked events, in one transaction that does not wait for the flush: so an
// event is passed only where it is stored as parked. False: somebody is changing the parked events, so their changes
// are yet to be recorded. Throws pg::Error, Gone.
bool record(const LaneIdentity &identity, LanePlace &place, worker::DiskNeed need);

class Checkpoint {
  public:
    using Time = transport::Clock::time_point;

    // `position` is the reader's, and follows it.
    Checkpoint(LaneContext &lane, Ledger &ledger, const log::Position &position)
        : lane_(lane), ledger_(ledger), position_(position)
    {
    }
    // Leaves the place ready for the next session.
    ~Checkpoint();
    Checkpoint(const Checkpoint &) = delete;
    Checkpoint &operator=(const Checkpoint &) = delete;

    void write_if_due(Time now);
    // Brings outbox.parked up to date. False: a user's transaction has locked it.
    bool write_parked();
    // The same for the whole place.
    bool write_all();
    Time next_deadline() const;

    // Stores the place in the caller's transaction, which holds lock_parked() if there are parked events.
    void join_transaction();
    // That transaction has committed.
    void committed();
    // For a session whose place must never be stored alone. `writer` has to call the two functions above.
    void replace_writer(std::function<void()> writer) { writer_ = std::move(writer); }

    // The last write failed on a user's lock, or on a full disk. The lane keeps delivering, and tries again.
    bool locked_out() const { return obstacle_ != Obstacle::none; }
    bool disk_full() const { return obstacle_ == Obstacle::full_disk; }
    // So many changes of parked events are buffered that reading must pause.
    bool buffer_full() const;

  private:
    enum class Obstacle : std::uint8_t { none, lock, full_disk };

    void write();

    LaneContext &lane_;
    Ledger &ledger_;
    const log::Position &position_;
    std::function<void()> writer_;
    Time written_at_{};
    Time settled_at_{};
    std::int64_t settled_ = 0;
    Obstacle obstacle_ = Obstacle::none; // of the last write
};

} // namespace outbox::relay
