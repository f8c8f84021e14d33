// Waits for the process's latch, the postmaster's death and a socket at once.
#pragma once

#include "pg/postgres.hpp"
#include "worker/waits.hpp"

struct WaitEventSet;

namespace outbox::relay {

class WaitSet {
  public:
    explicit WaitSet(int socket);
    ~WaitSet();
    WaitSet(const WaitSet &) = delete;
    WaitSet &operator=(const WaitSet &) = delete;

    // For the socket, the latch, which it resets, or so long. Ends the process if the postmaster has died.
    // Returns true if only the latch was reported. The socket may be ready all the same.
    bool wait(bool for_writing, long milliseconds, Wait wait);

  private:
    WaitEventSet *set_;
    int socket_event_;
};

} // namespace outbox::relay
