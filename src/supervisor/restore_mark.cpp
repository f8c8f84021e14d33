#include "supervisor/restore_mark.hpp"

#include "pg/settings.hpp"

#include <unistd.h>

extern "C" {
#include "access/xlog.h"
#include "miscadmin.h"
#include "storage/fd.h"
}

namespace outbox::supervisor {

namespace {

constexpr char mark_path[] = "base/pgsql_tmp_outbox_relay_restored";
constexpr char new_mark_path[] = "base/pgsql_tmp_outbox_relay_restored.new";

// A standby ignores recovery.signal, and its promotion leaves that file for the next start, which is then no restore.
constexpr int was_standby = -1;

bool file_exists(const char *path)
{
    return access(path, F_OK) == 0;
}

// Each restore gets another number, so that a backup of a recovered server is paused again.
int new_mark()
{
    int mark = 0;
    if (!pg_strong_random(&mark, sizeof(mark)))
        mark = static_cast<int>(time(nullptr));
    return (mark & INT_MAX) | 1;
}

int write_mark(int mark)
{
    FILE *file = AllocateFile(new_mark_path, PG_BINARY_W);
    const bool is_written = file != nullptr && fwrite(&mark, sizeof(mark), 1, file) == 1;
    if (file == nullptr || FreeFile(file) != 0 || !is_written || durable_rename(new_mark_path, mark_path, LOG) != 0)
        ereport(
            WARNING, errcode_for_file_access(), errmsg("outbox_relay: could not write file \"%s\": %m", mark_path),
            errdetail("If the server restarts before its databases are paused, it will deliver as the original does."));
    return mark;
}

int read_mark()
{
    int mark = 0;
    if (FILE *file = AllocateFile(mark_path, PG_BINARY_R)) {
        if (fread(&mark, sizeof(mark), 1, file) != 1)
            mark = 0;
        FreeFile(file);
    }
    return mark;
}

} // namespace

// Single-user mode counts, because it uses up backup_label too. After a failover tool has used it, the node starts as a
// standby. A restart after a crash keeps the postmaster's value.
void find_restore_mark()
{
    if (IsUnderPostmaster)
        return;
    const int known = read_mark();
    const bool recovers = file_exists(RECOVERY_SIGNAL_FILE);
    const bool is_standby = file_exists(STANDBY_SIGNAL_FILE);
    int mark = pg::settings::restore_mark != 0 ? pg::settings::restore_mark : known;
    if (is_standby)
        mark = recovers ? write_mark(was_standby) : 0;
    else if (file_exists(BACKUP_LABEL_FILE) || (recovers && known != was_standby))
        mark = write_mark(new_mark());
    else if (known == was_standby && !recovers)
        mark = 0;
    if (mark == 0 && known != 0)
        durable_unlink(mark_path, FATAL);
    pg::settings::restore_mark = std::max(mark, 0);
}

} // namespace outbox::supervisor
