// The event loop of a lane, for as long as its configuration and connection stay the same. It reads events into the
// ledger within the memory limits, stores progress, and notices when it has to end. Each kind of relay derives from it
// and adds the delivery. Whatever ends a session, the lane's place says where the next one continues.
#pragma once

#include "relay/flow/dispatcher.hpp"
#include "relay/lane/checkpoint.hpp"
#include "relay/lane/lane_config.hpp"
#include "relay/lane/log_source.hpp"
#include "relay/lane/retry_source.hpp"
#include "stats/lane_stats.hpp"

namespace outbox::relay {

inline constexpr const char *parked_are_locked =
    "the parked events are being changed in a transaction that has not ended";

struct DeliveryState {
    const transport::Status &publisher;
    WaitReason reason = WaitReason::events;
    bool probing = false;
    bool awaits_standby = false;
};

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
    yielded,      // to another worker: nothing is in flight, and the place is recorded
};

class Session : protected Intake {
  public:
    ~Session() override;
    Session(const Session &) = delete;
    Session &operator=(const Session &) = delete;

    // Throws transport::Error, pg::Error, Gone, Dismissed, Busy, OptionError, std::runtime_error.
    SessionEnd run();

  protected:
    explicit Session(LaneContext &lane);

    // The hooks, in the order of their calls. `unfinished`: an earlier session left work undone.
    virtual void start(bool unfinished) {}
    // Begins each turn, and handles signals. Throws Gone, Dismissed.
    virtual std::optional<SessionEnd> end_requested();
    // Takes the outcomes that arrived during the wait, before users' changes to parked events are applied.
    virtual void collect() {}
    // Reads events with read(), and delivers a bounded number of them.
    virtual void deliver() = 0;
    // Something was sent, and its outcome is not known yet.
    virtual bool in_flight() const { return false; }
    // When the delivery has work of its own, besides claims.
    virtual Time next_delivery(const Now & /*now*/) const { return Time::max(); }
    // When max_rate next allows it to send.
    virtual Time rate_limited_until() const = 0;
    // Ends each turn: calls show(), and sleeps for at most sleep_time().
    virtual void wait(const Now &now) = 0;
    // Waits for what is in flight, so that it is not sent again. `end` is empty after an exception that can_finish()
    // has accepted.
    virtual void finish(std::optional<SessionEnd> end) {}
    virtual bool can_finish(const std::exception & /*error*/) const { return false; }

    void add(Claim claim, WallTime now) override { ledger_.add(std::move(claim), now); }
    void look_ahead() { log_.look_ahead(); }
    // Reads at most one chunk from each source. False: there was nothing to read.
    bool read();
    // The last read has left events in the log.
    bool is_behind() const { return !log_.caught_up(); }
    Time next_read_expected_by() const { return log_.next_read_expected_by(); }
    // The session only waits for what is in flight: deliver() must send nothing new.
    bool yielding() const { return yielding_; }
    // The ledger reflects every change of the relay that has been committed.
    bool is_current() const { return !parked_changed_ && config_changes() == lane_.changes_seen; }
    void show(const DeliveryState &delivery);
    // How many milliseconds the session may sleep, given the delivery's own deadline.
    long sleep_time(Time deadline, bool wants_events, const Now &now) const;

    Checkpoint &checkpoint() { return checkpoint_; }

    LaneContext &lane_;
    Ledger ledger_;
    Claims &claims_ = ledger_.claims();

  private:
    SessionEnd loop();
    bool needs_table() const;
    bool may_read_log() const;
    std::size_t room() const;
    Time next_work(const Now &now) const;
    bool is_lock_lasting();
    std::string warnings(const DeliveryState &delivery, bool locked_out) const;
    // The state and detail that outbox.stats() shows for a connected lane.
    std::pair<stats::LaneState, std::string> describe(const DeliveryState &delivery, bool locked_out) const;

    LogSource log_{lane_, ledger_, *this};
    RetrySource retries_{lane_, ledger_, *this, log_.reader()};
    Checkpoint checkpoint_{lane_, ledger_, log_.reader().position()};
    std::uint32_t reclaims_seen_;
    std::optional<Time> locked_out_since_;
    bool parked_changed_ = false; // by a user
    bool yielding_ = false;
};

SessionEnd run_broker_session(LaneContext &lane, std::unique_ptr<transport::Publisher> publisher);
SessionEnd run_handler_session(LaneContext &lane);
SessionEnd run_webhook_session(LaneContext &lane);

} // namespace outbox::relay
