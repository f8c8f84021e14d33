// The database side of a session, whatever it delivers to: reads events into the ledger within the memory limits,
// stores progress, and notices when the session has to end.
#pragma once

#include "relay/lane/checkpoint.hpp"
#include "relay/lane/lane_state.hpp"
#include "relay/lane/log_source.hpp"
#include "relay/lane/retry_source.hpp"

namespace outbox::relay {

// A session cannot begin while a user's transaction is changing the relay's parked events.
class Busy : public std::runtime_error {
  public:
    using std::runtime_error::runtime_error;
};

enum class SessionEnd {
    stopped,      // the worker was asked to stop
    reconfigured, // options or settings changed
    reclaimed,    // outbox.reclaim() released the claims
    oversized,    // over worker_memory_limit: the worker is to be replaced
};

// A ledger that reports to the lane's statistics and the server log.
Ledger make_ledger(LaneContext &lane);

class Feed {
  public:
    using Time = transport::Clock::time_point;

    Feed(LaneContext &lane, Ledger &ledger, Intake &intake);
    ~Feed();
    Feed(const Feed &) = delete;
    Feed &operator=(const Feed &) = delete;

    // Loads the parked entries. Returns whether an earlier session left work unfinished. Throws Busy.
    bool start();
    // Handles signals. Throws Gone, Dismissed.
    std::optional<SessionEnd> end_requested();
    // Applies what users have done to parked events.
    void refresh();
    // The ledger reflects every change of the relay that has been committed.
    bool is_current() const { return !parked_changed_ && config_changes() == lane_.changes_seen; }
    // Reads at most one chunk from each source. False: there was nothing to read.
    bool read();
    // Stores progress if that is due. Throws Dismissed when a change of the lane count can proceed.
    void maintain(const Now &now);
    // How many milliseconds the session may sleep, given its own deadline.
    long sleep_time(Time deadline, bool wants_events, const Now &now) const;
    void show(const DeliveryState &delivery);

    Checkpoint &checkpoint() { return checkpoint_; }

  private:
    std::size_t room() const;

    LaneContext &lane_;
    Ledger &ledger_;
    LogSource log_;
    RetrySource retries_;
    Checkpoint checkpoint_{lane_, ledger_, log_.reader().position()};
    std::uint32_t reclaims_seen_;
    bool parked_changed_ = false; // by a user
};

} // namespace outbox::relay
