// The event loop of one connection. Whatever ends it, the lane's place says where the next session goes on.
#pragma once

#include "log/read/standby_gate.hpp"
#include "relay/lane/feed.hpp"
#include "worker/wait_set.hpp"

namespace outbox::relay {

class Session {
  public:
    Session(LaneContext &lane, std::unique_ptr<transport::Publisher> publisher);
    ~Session();
    Session(const Session &) = delete;
    Session &operator=(const Session &) = delete;

    // Relays until something ends it. Throws transport::Error, pg::Error, Gone, Dismissed, Busy, OptionError,
    // std::runtime_error. Unless the connection is lost or the claims are given up, it waits for the last confirms
    // first.
    SessionEnd run();

  private:
    using Time = transport::Clock::time_point;

    SessionEnd relay();
    WaitReason publish();
    void show(WaitReason reason);
    void finish();

    LaneContext &lane_;
    Ledger ledger_ = make_ledger(lane_);
    Dispatcher dispatcher_;
    Feed feed_{lane_, ledger_, dispatcher_};
    log::StandbyGate standby_;
    std::unique_ptr<transport::Publisher> publisher_; // destroyed before the messages it may refer to
    WaitSet wait_set_{publisher_->socket()};
    std::int64_t work_shown_ = 0;
};

} // namespace outbox::relay
