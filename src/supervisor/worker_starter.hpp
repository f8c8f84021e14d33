// Shares the server's background worker slots among the workers of all databases. The launcher calls it in every round,
// and it talks to the workers only through their entries in the registry. The workers' side is in worker/turns.hpp.
//
// Each running worker takes one of max_worker_processes. The limit is what other extensions and logical replication
// leave of those. If all enabled workers fit, they all run all the time. Otherwise they take turns:
//
//   1. A worker without a process joins the queue when it has work.
//   2. The workers in the queue start in that order, while there is room.
//   3. For each one that is left, a running worker is asked to yield. turn_policy.hpp chooses which.
//
// One process is kept spare for a new subscription. A keeper that has waited for long may borrow it.
//
// The code says "process" for a slot of max_worker_processes, because a WorkerSlot is an entry of the registry.
#pragma once

#include "worker/registry.hpp"

namespace outbox::supervisor {

using relay::Clock;

// What users see as the kind of a worker. The function that runs it is named outbox_KIND_main().
inline const char *kind_name(const relay::WorkerSlot &entry)
{
    constexpr std::array kinds{"keeper", "lane", "archiver", "jobs", "scheduler"};
    return entry.lane_kind != relay::LaneKind::relay ? relay::noun_of(entry.lane_kind)
                                                     : kinds.at(static_cast<std::size_t>(entry.key.kind));
}

class WorkerStarter {
  public:
    // Returns when to call it again, unless the launcher is woken earlier. Throws pg::Error.
    Clock::time_point run();

  private:
    struct Census;

    void refresh_limit(Clock::time_point now);
    Census take_census(Clock::time_point now) const;
    void start_waiting_workers(Census &census) const;
    void make_room(const Census &census, Clock::time_point now);
    static void ask_to_yield(const Census &census, int wanted, Clock::time_point now);
    Clock::time_point next_check(const Census &census, Clock::time_point now) const;
    void warn_of_shortage(Clock::time_point now);

    int limit_ = 0; // of processes
    Clock::time_point limit_expires_at_{};
    int warned_of_ = 0; // the value of max_worker_processes that the last warning named
    Clock::time_point warned_at_{};
};

} // namespace outbox::supervisor
