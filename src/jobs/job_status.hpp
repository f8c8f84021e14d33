// What the view outbox.jobs says about a job that waits or has failed. C++ regime, inside a transaction.
//
// These change nothing if the job is no longer running, or if a user has locked its row to cancel it.
#pragma once

#include "jobs/job.hpp"

namespace outbox::jobs {

void show_waiting(JobId id, const std::string &reason);
// The job keeps running, and will try again.
void show_error(JobId id, const std::exception &error);
// Ends the job.
void mark_failed(JobId id, const std::exception &error);

} // namespace outbox::jobs
