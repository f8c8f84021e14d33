// A job appends events for one receiver to the log. Each chunk commits together with the job's position, so a crash
// neither skips nor duplicates an event. C++ regime, inside a transaction.
#pragma once

#include "jobs/job_options.hpp"
#include "jobs/receiver.hpp"

namespace outbox::jobs {

// A row of outbox.job.
struct Job {
    JobId id;
    Options options;
    Receiver receiver;
    Oid table; // InvalidOid: it is a replay
    Oid owner;
    std::string filter;
    pg::Value key; // these three: a ScanPosition, or the event ids of a replay
    pg::Value after;
    pg::Value last;
};

struct Progress {
    int scanned;
    int emitted;
    log::EventId last_event;
    bool finished;
};

// An error of a backfill's filter, rule or casts. Its message may quote rows.
struct UserCodeError : pg::Error {
    explicit UserCodeError(const pg::Error &error) : pg::Error(error) {}
};

Job load_job(JobId id);

// Read at most `size` rows or events, and advance the position in `job`.
Progress backfill_chunk(Job &job, int size);
Progress replay_chunk(Job &job, int size);

// Throws lock_not_available if the job is being cancelled, or has been.
void save_progress(const Job &job, const Progress &progress);

// Throws pg::Error if events above this id have left the log.
void require_retained(std::int64_t after);

} // namespace outbox::jobs
