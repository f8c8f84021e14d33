// Which workers are asked to yield their processes to waiting ones. Plain C++.
//
// Idle workers go before busy ones. Starting a worker costs some 20 ms of CPU, so even an idle one keeps its process
// for `least_turn`, which bounds that cost per process. A busy one gets `time_slice`, so that it mostly works.
// An idle keeper yields immediately, because it rests for long afterwards.
#pragma once

#include <algorithm>
#include <chrono>
#include <optional>
#include <tuple>
#include <vector>

namespace outbox::supervisor {

constexpr std::chrono::milliseconds least_turn{200};
constexpr std::chrono::seconds time_slice{2};

struct RunningWorker {
    using Time = std::chrono::steady_clock::time_point;

    // In the order in which idle workers yield. An inbox or pull comes back soon, because no commit announces its
    // messages.
    enum class Role { keeper, other, inbox };

    std::size_t index; // the caller's
    Role role;
    Time ready_at;
    std::optional<Time> idle_since;

    Time may_yield_at() const
    {
        if (!idle_since)
            return ready_at + time_slice;
        return role == Role::keeper ? ready_at : ready_at + least_turn;
    }
};

// Returns the indexes of at most `wanted` workers. It waits for an idle worker rather than interrupt a busy one.
inline std::vector<std::size_t> choose_to_yield(std::vector<RunningWorker> workers, int wanted, RunningWorker::Time now)
{
    std::ranges::sort(workers, {}, [](const RunningWorker &worker) {
        return worker.idle_since ? std::tuple(0, worker.role, *worker.idle_since)
                                 : std::tuple(1, RunningWorker::Role::other, worker.ready_at);
    });
    std::vector<std::size_t> chosen;
    // A worker that may not be asked yet counts too, so that no busier one is asked in its place.
    for (const RunningWorker &worker : workers)
        if (wanted-- > 0 && worker.may_yield_at() <= now)
            chosen.push_back(worker.index);
    return chosen;
}

} // namespace outbox::supervisor
