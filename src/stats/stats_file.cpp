// No lock is taken: the postmaster is alone with the shared memory, when it starts and when it ends. A process that was
// killed may have left a lock behind, and half a change: a count that is off by one.
#include "stats/stats_file.hpp"

#include "stats/capture_stats.hpp"
#include "stats/lane_stats.hpp"

#include <unistd.h>

extern "C" {
#include "pgstat.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "utils/timestamp.h"
}

namespace outbox::stats {

namespace {

constexpr char path[] = PGSTAT_STAT_PERMANENT_DIRECTORY "/outbox_relay.stat";
constexpr char path_while_written[] = PGSTAT_STAT_PERMANENT_DIRECTORY "/outbox_relay.stat.tmp";

// Another one's file is ignored. Raise the version when an entry's meaning changes, but not its size.
struct Header {
    std::uint32_t version = 1;
    std::uint32_t lane_size = sizeof(LaneStats);
    std::uint32_t table_size = sizeof(CaptureStats);
    bool operator==(const Header &) const = default;
};

template <typename T>
bool write(FILE *file, const T &value)
{
    static_assert(std::is_trivially_copyable_v<T>);
    return fwrite(&value, sizeof(value), 1, file) == 1;
}

template <typename T>
bool read(FILE *file, T *value)
{
    return fread(value, sizeof(*value), 1, file) == 1;
}

// Lanes up to the first without a database; then tables, to the end.
bool write_all(FILE *file)
{
    bool written = write(file, Header{});
    for (int slot = 0; slot < lane_stats_capacity(); ++slot)
        if (const LaneStats &lane = entry_at_rest(slot); OidIsValid(lane.database))
            written = written && write(file, lane);
    written = written && write(file, LaneStats{});
    CaptureStats table;
    for (int place = 0; place < capture_stats_capacity; ++place)
        if (read_capture_stats(place, &table))
            written = written && write(file, table);
    return written;
}

// Its counts, and what it has left on the broker. Everything else was true of the server that has ended, and this one
// may be a copy of it.
void restore_lane(int slot, const LaneStats &lane)
{
    LaneStats &entry = entry_at_rest(slot);
    entry = LaneStats{};
    static_cast<LaneCounts &>(entry) = lane;
    entry.sender_failures = lane.sender_failures;
    entry.lost_consumers = lane.lost_consumers;
    entry.lost_consumers.forget_time();
    entry.routes = lane.routes;
    entry.delivered_at = lane.delivered_at;
    entry.options_hash = lane.options_hash;
    entry.shared = {.arrears = lane.shared.arrears, .confirmed = lane.shared.confirmed};
    entry.database = lane.database;
    entry.relay_id = lane.relay_id;
    entry.lane = lane.lane;
    show_stopped(slot);
}

// Entries outlive their tables, and nothing here can tell which are gone. So that new ones find room, only those that
// changed last get entries of their own again.
void restore_tables(CaptureStats *tables, int count)
{
    constexpr int most = capture_stats_capacity * 3 / 4;
    const auto last_change = [](const CaptureStats &table) { return std::max(table.last_event, table.last_failure); };
    std::sort(tables, tables + count,
              [&](const CaptureStats &a, const CaptureStats &b) { return last_change(a) > last_change(b); });
    for (int i = 0; i < count; ++i) {
        if (i >= most)
            tables[i].database = tables[i].table = InvalidOid;
        add_capture_stats(tables[i]);
    }
}

bool read_all(FILE *file)
{
    Header header;
    if (!read(file, &header) || header != Header{})
        return false;
    LaneStats lane{};
    for (int slot = 0; read(file, &lane) && OidIsValid(lane.database); ++slot)
        if (slot < lane_stats_capacity())
            restore_lane(slot, lane);
    auto *tables = static_cast<CaptureStats *>(palloc(sizeof(CaptureStats) * capture_stats_capacity));
    int count = 0;
    while (count < capture_stats_capacity && read(file, &tables[count]))
        ++count;
    restore_tables(tables, count);
    pfree(tables);
    return true;
}

void save(int code, Datum)
{
    if (code != 0)
        return; // after a crash
    FILE *file = AllocateFile(path_while_written, PG_BINARY_W);
    const bool written = file != nullptr && write_all(file);
    if (file != nullptr && FreeFile(file) == 0 && written) {
        (void)durable_rename(path_while_written, path, LOG);
        return;
    }
    ereport(LOG, errcode_for_file_access(), errmsg("could not write file \"%s\": %m", path_while_written));
    unlink(path_while_written);
}

} // namespace

void keep_stats()
{
    if (IsUnderPostmaster)
        return;
    on_shmem_exit(save, 0);
    FILE *file = AllocateFile(path, PG_BINARY_R);
    if (file == nullptr)
        return;
    if (!read_all(file))
        ereport(LOG,
                errmsg("outbox_relay: resetting statistics because file \"%s\" has an incompatible version", path));
    FreeFile(file);
    unlink(path);
}

} // namespace outbox::stats
