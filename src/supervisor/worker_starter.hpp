// The launcher's part in sharing the server's worker processes (worker/turns.hpp): it starts the enabled workers of all
// databases in the order in which they got work, and asks running ones to yield while any waits. If there are enough
// processes, every enabled worker runs.
#pragma once

#include "worker/registry.hpp"

namespace outbox::relay {

class WorkerStarter {
  public:
    // Returns when to call it again, unless the launcher is woken earlier. Throws pg::Error.
    Clock::time_point run();

  private:
    struct Census;

    Census take_census(Clock::time_point now) const;
    void ask_to_yield(const Census &census, int wanted, Clock::time_point now) const;
    void warn_of_shortage(Clock::time_point now);

    int limit_ = 0; // of processes
    Clock::time_point limit_expires_at_{};
    int warned_of_ = 0; // the value of max_worker_processes that the last warning named
    Clock::time_point warned_at_{};
};

} // namespace outbox::relay
