// What follows the error of a handler or transform. C++ regime, after the transaction was rolled back.
#pragma once

#include "pg/guard.hpp"

#include <chrono>

namespace outbox::relay {

struct HandlerFailure {
    std::string error; // UTF-8
    std::string hint;
    bool permanent; // a retry cannot succeed
    bool timed_out = false;
};

// `noun` is "handler" or "transform".
HandlerFailure failure_of(const std::string &noun, const pg::Error &error);

// They survive a rollback.
void release_advisory_locks_after_error();

// After a column has changed its type, PL/pgSQL can keep a plan that fails until the session ends. A function can
// also raise that error every time, so `least_uptime` limits the restarts.
void restart_if_plans_are_stale(const pg::Error &error, std::chrono::milliseconds least_uptime);

} // namespace outbox::relay
