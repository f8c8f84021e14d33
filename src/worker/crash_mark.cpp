#include "worker/crash_mark.hpp"

#include "worker/notes.hpp"
#include "worker/registry.hpp"

#include <csignal>
#include <fcntl.h>
#include <unistd.h>

extern "C" {
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "utils/timestamp.h"
}

namespace outbox::relay {

namespace {

// In the directory that the server has for statistics that survive it: it looks at its own file there only.
struct MarkPath {
    char text[MAXPGPATH];
    MarkPath(Oid database, int relay_id, int lane)
    {
        snprintf(text, sizeof(text), "%s/outbox_relay.%u.%d.%d", PGSTAT_STAT_PERMANENT_DIRECTORY, database, relay_id,
                 lane);
    }
};

std::atomic<bool> *own_flag;

// The server sends it to all when one process has crashed, and when it is shut down at once.
void on_quit(auto... signal)
{
    *own_flag = false;
    SignalHandlerForCrashExit(signal...);
}

void count_crash(const WorkerKey &lane)
{
    const TimestampTz now = GetCurrentTimestamp();
    const Crashes earlier = read_crashes(lane.database, lane.id, lane.shard);
    // A lane that takes turns never runs for well_after, so the time between its crashes counts too.
    const bool is_recent = now - earlier.last_at < std::chrono::microseconds(2 * well_after).count();
    const Crashes crashes{now, is_recent ? earlier.in_a_row + 1 : 1};
    const MarkPath path(lane.database, lane.id, lane.shard);
    const int file = open(path.text, O_WRONLY | O_CREAT | O_CLOEXEC, S_IRUSR | S_IWUSR);
    if (file < 0 || write(file, &crashes, sizeof(crashes)) != static_cast<ssize_t>(sizeof(crashes)))
        ereport(LOG, errcode_for_file_access(), errmsg("outbox_relay: could not write file \"%s\": %m", path.text),
                errdetail("The crash of a lane is not counted."));
    if (file >= 0)
        close(file);
}

// In the postmaster, after all its children have ended. If the launcher was killed too, the cause is not a lane.
void count_crashes(int, Datum)
{
    if (launcher_counts_crash())
        return;
    for_each_slot(WorkerKind::lane, InvalidOid, [](const WorkerSlot &entry, int) {
        if (entry.counts_crash)
            count_crash(entry.key);
    });
}

} // namespace

Crashes read_crashes(Oid database, int relay_id, int lane)
{
    Crashes crashes{0, 0};
    const int file = open(MarkPath(database, relay_id, lane).text, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        return crashes;
    if (read(file, &crashes, sizeof(crashes)) != static_cast<ssize_t>(sizeof(crashes)))
        crashes = Crashes{0, 0};
    close(file);
    return crashes;
}

void forget_crashes(Oid database, int relay_id, int lane)
{
    unlink(MarkPath(database, relay_id, lane).text);
}

void count_crashes_at_exit()
{
    if (!IsUnderPostmaster)
        on_shmem_exit(count_crashes, 0);
}

void watch_for_crash(std::atomic<bool> &flag)
{
    own_flag = &flag;
    pqsignal(SIGQUIT, on_quit);
    before_shmem_exit([](int, Datum) { *own_flag = false; }, 0);
    flag = true;
}

void outlive_crashes()
{
    static bool forgotten = false;
    const WorkerSlot &own = own_slot();
    // A lane that takes turns may never keep one process for that long.
    static const Clock::time_point first_turn_at = [&] {
        const Clock::time_point time = worker::notes::find_time("first turn").value_or(own.attached_at);
        worker::notes::add_time("first turn", time);
        return time;
    }();
    if (forgotten || Clock::now() - first_turn_at < well_after)
        return;
    forgotten = true;
    forget_crashes(own.key.database, own.key.id, own.key.shard);
}

} // namespace outbox::relay
