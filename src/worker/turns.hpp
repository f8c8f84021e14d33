// Workers take turns when max_worker_processes is too low for all of them.
//
// Each worker reports when it next has work. While another one waits for a process, the launcher asks workers to yield
// (supervisor/turn_policy.hpp). A yielding worker takes no new work, finishes what it holds under the normal timeouts,
// and ends with End::yielded. It is started again at the time that it reported last, or when a commit wakes it.
#pragma once

#include "worker/registry.hpp"

namespace outbox::worker {

using relay::Clock;

// In a worker, once per round of its loop. It is not asked to yield before the first call.
void report_next_work(Clock::time_point time);
// It has reported no work for the next second.
bool is_idle();
bool yield_requested();
// Keeps the launcher from starting this worker again before that time. A worker with a rate limit calls it before it
// yields, because a new process would start with a fresh allowance.
void forbid_turn_before(Clock::time_point time);

// How many worker processes the extension may use besides the launcher. This leaves out those of other extensions and
// of logical replication, and the spare one.
int available_processes();
// How many more stay free for a new subscription: 0 or 1. A keeper may borrow it (supervisor/worker_starter.hpp).
int spare_processes();

// Under the registry's lock. How many workers the other databases need; InvalidOid: all of them.
int workers_needed_except(Oid database);
// The value of max_worker_processes at which so many workers need not take turns.
int processes_for(int workers);

} // namespace outbox::worker
