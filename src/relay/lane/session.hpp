// The event loop of one connection. Whatever ends it, the lane's place says where the next session goes on.
#pragma once

#include "log/standby_gate.hpp"
#include "relay/lane/checkpoint.hpp"
#include "relay/lane/log_source.hpp"
#include "relay/lane/retry_source.hpp"
#include "worker/wait_set.hpp"

#include <stdexcept>

namespace outbox::relay {

// A session cannot begin while somebody's transaction is changing the relay's parked events.
class Busy : public std::runtime_error {
  public:
    using std::runtime_error::runtime_error;
};

class Session {
  public:
    enum class End {
        stopped,      // the worker was asked to stop
        reconfigured, // options or settings changed
        reclaimed,    // outbox.reclaim() gave up the claims
        oversized,    // over worker_memory_limit: the worker is to be replaced
    };

    Session(LaneContext &lane, std::unique_ptr<transport::Publisher> publisher);
    ~Session();
    Session(const Session &) = delete;
    Session &operator=(const Session &) = delete;

    // Relays until something ends it. Throws transport::Error, pg::Error, Gone, Dismissed, Busy, OptionError,
    // std::runtime_error. Unless the connection is lost or the claims are given up, it waits for the last confirms
    // first.
    End run();

  private:
    using Time = transport::Clock::time_point;

    End relay();
    std::optional<End> end_requested();
    WaitReason publish();
    void read();
    std::size_t room() const;
    Time next_deadline(WaitReason reason, const Now &now) const;
    void show(WaitReason reason);
    void finish();

    LaneContext &lane_;
    Ledger ledger_;
    Dispatcher dispatcher_;
    LogSource log_{lane_, ledger_, dispatcher_};
    RetrySource retries_{lane_, ledger_, dispatcher_, log_.reader()};
    Checkpoint checkpoint_{lane_, ledger_, log_.reader().position()};
    log::StandbyGate standby_;
    std::unique_ptr<transport::Publisher> publisher_; // destroyed before the messages it may refer to
    WaitSet wait_set_{publisher_->socket()};
    std::uint32_t reclaims_seen_;
    bool parked_changed_ = false; // by a user
    std::int64_t work_shown_ = 0;
};

} // namespace outbox::relay
