// A lane's mark on disk, which tells its keeper how often in a row the lane has crashed. A crash of any process ends
// all others and clears shared memory, so a lane that crashes again and again would take the database with it: the
// keeper must know, and only a file survives.
//
// A lane sets a flag in shared memory when it starts, and clears it whenever it ends with a word: as asked, on an
// error, because another process crashed or the server is shut down at once. The postmaster writes the mark of a lane
// whose flag is still set. So a healthy lane has no mark that a base backup could copy, or that a kill of the whole
// server could leave. After ten minutes a lane counts as well: crashes before are forgotten.
//
// The mark is not flushed: that of a machine that failed may be lost, and no lane makes machines fail.
#pragma once

#include "pg/postgres.hpp"

#include <atomic>

extern "C" {
#include "datatype/timestamp.h"
}

namespace outbox::relay {

constexpr std::chrono::minutes well_after{10};

struct Crashes {
    TimestampTz last_at;
    std::int64_t in_a_row;
};

// Of a lane that does not run.
Crashes read_crashes(Oid database, int relay_id, int lane);
void forget_crashes(Oid database, int relay_id, int lane);

// Whenever shared memory has been created.
void count_crashes_at_exit();

// In a lane or the launcher, after registering the callback that detaches it. Server regime.
void watch_for_crash(std::atomic<bool> &flag);
// To be called again and again: once the lane has run for well_after, crashes before it are forgotten.
void outlive_crashes();

} // namespace outbox::relay
