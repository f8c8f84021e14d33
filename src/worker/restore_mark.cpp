#include "worker/restore_mark.hpp"

#include "pg/guard.hpp"
#include "pg/settings.hpp"
#include "worker/registry.hpp"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

extern "C" {
#include "access/xlog.h"
#include "access/xlogrecovery.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
}

namespace outbox::worker {

namespace {

// Base backups omit the first file because of its name. Every copy should have the second.
constexpr char mark_path[] = "base/pgsql_tmp_outbox_relay_restored";
constexpr char identity_path[] = "outbox_relay.identity";
// Only one process at a time writes each file.
constexpr char new_mark_path[] = "base/pgsql_tmp_outbox_relay_restored.new";
constexpr char new_identity_path[] = "outbox_relay.identity.new";

struct Mark {
    int number = 0; // 0: the server is no copy
    Evidence evidence = Evidence::none;
    std::array<char, 3> padding{};
    bool operator==(const Mark &) const = default;
};

// A standby ignores recovery.signal, and its promotion leaves that file for the next start, which is then no restore.
constexpr int ignored_signal = -1;

struct SharedMark {
    std::atomic<Mark> mark;
    std::atomic<bool> ignores_rivals; // for a lease
    std::atomic<bool> has_identity;
};
static_assert(std::atomic<Mark>::is_always_lock_free);
SharedMark *shared_mark = nullptr;
const char *first_upstream = nullptr; // it may have a password, so no file keeps it

// The file identity_path contains its own identity, so a copy of it does not match. Containers change the number of a
// device, which is therefore left out.
struct Identity {
    std::uint64_t inode = 0;
    std::int64_t birth = 0; // in nanoseconds. 0: unknown
    bool operator==(const Identity &) const = default;
};

Identity identity_of([[maybe_unused]] const char *path)
{
#ifdef STATX_BTIME
    struct statx status {};
    if (statx(AT_FDCWD, path, 0, STATX_INO | STATX_BTIME, &status) == 0 && (status.stx_mask & STATX_BTIME) != 0)
        return {status.stx_ino, status.stx_btime.tv_sec * 1'000'000'000 + status.stx_btime.tv_nsec};
#endif
    return {};
}

// Some file systems make up their inodes at each mount, so the birth time has to differ too.
bool is_other_file(const Identity &a, const Identity &b)
{
    return a.birth != 0 && b.birth != 0 && a.birth != b.birth && a.inode != b.inode;
}

bool file_exists(const char *path)
{
    return access(path, F_OK) == 0;
}

// What the file lacks keeps its default.
template <typename T>
T read_file(const char *path)
{
    T content;
    if (FILE *file = AllocateFile(path, PG_BINARY_R)) {
        [[maybe_unused]] const std::size_t size = fread(&content, 1, sizeof(content), file);
        FreeFile(file);
    }
    return content;
}

// The file exists when its content is made.
bool write_file(const char *path, const char *new_path, const auto &make_content)
{
    FILE *file = AllocateFile(new_path, PG_BINARY_W);
    const auto content = make_content();
    const bool is_written = file != nullptr && fwrite(&content, sizeof(content), 1, file) == 1;
    if (file != nullptr && FreeFile(file) == 0 && is_written && durable_rename(new_path, path, LOG) == 0)
        return true;
    ereport(WARNING, errcode_for_file_access(), errmsg("outbox_relay: could not write file \"%s\": %m", path),
            errdetail("After a restart, the server may not know whether it is a copy."));
    return false;
}

void write_identity()
{
    write_file(identity_path, new_identity_path, [] { return identity_of(new_identity_path); });
}

const char *describe(Evidence evidence)
{
    constexpr std::array texts{
        "",
        "the server has started from a backup",
        "the server's data directory was copied",
        "the server was just promoted, and waits for up to a minute while its former primary is still running",
        "the server was promoted, but its former primary was still running a minute later",
        "another server with the same log has held the RabbitMQ lease since this one started"};
    return static_cast<std::size_t>(evidence) < texts.size() ? texts[static_cast<std::size_t>(evidence)] : "";
}

// Each finding gets another number, so that a copy of a resumed copy is paused again.
Mark new_mark(Evidence evidence)
{
    int number = 0;
    if (!pg_strong_random(&number, sizeof(number)))
        number = static_cast<int>(time(nullptr));
    if (pg::settings::pause_restored)
        ereport(WARNING, errmsg("outbox_relay: pausing all destinations because %s", describe(evidence)),
                errhint("If this server replaces the original, call outbox.resume_restored() in each database."));
    return {(number & INT_MAX) | 1, evidence};
}

// Without a mark, the file is removed, which works on a full disk too.
bool store_mark(const Mark &mark)
{
    if (mark == Mark{})
        return durable_unlink(mark_path, LOG) == 0;
    return write_file(mark_path, new_mark_path, [&] { return mark; });
}

void publish_mark(const Mark &mark)
{
    store_mark(mark);
    shared_mark->mark = mark;
    relay::announce_relay_change(InvalidOid);
}

Mark shown_mark()
{
    const Mark mark = shared_mark != nullptr ? shared_mark->mark.load() : Mark{};
    if (mark.evidence == Evidence::undecided)
        return RecoveryInProgress() ? Mark{} : Mark{-1, mark.evidence};
    return mark.number > 0 ? mark : Mark{};
}

const char *show_mark()
{
    static std::array<char, 12> text;
    pg_ltoa(shown_mark().number, text.data());
    return text.data();
}

void attach_mark(void *memory, bool is_new, LWLockPadded *)
{
    shared_mark = static_cast<SharedMark *>(memory);
    if (is_new)
        std::construct_at(shared_mark);
}

} // namespace

pg::SharedArea restore_mark_area()
{
    return {"outbox_relay restore mark", sizeof(SharedMark), attach_mark};
}

void define_restore_settings()
{
    constexpr int flags = GUC_NOT_IN_SAMPLE | GUC_NO_SHOW_ALL | GUC_DISALLOW_IN_FILE;
    static std::array<char *, 2> unused;
    DefineCustomStringVariable("outbox_relay.restore_mark", "Shows the mark of a server that is a copy.",
                               "It is 0 for an original, and -1 while that is undecided.", &unused.at(0), "0",
                               PGC_INTERNAL, flags, nullptr, nullptr, show_mark);
    DefineCustomStringVariable("outbox_relay.restore_evidence", "Shows why this server counts as a copy.", nullptr,
                               &unused.at(1), "", PGC_INTERNAL, flags, nullptr, nullptr,
                               [] { return describe(shown_mark().evidence); });
}

// Single-user mode counts, because it uses up backup_label too. After a failover tool has used it, the node starts as a
// standby.
void find_restore_mark()
{
    // The postmaster comes here again after the crash of a process.
    static Mark unstored;
    static bool ignores_rivals = false;
    if (IsUnderPostmaster)
        return;
    if (first_upstream == nullptr)
        first_upstream = MemoryContextStrdup(TopMemoryContext, PrimaryConnInfo);
    const auto known = read_file<Mark>(mark_path);
    const auto identity = read_file<Identity>(identity_path);
    const bool is_copied = is_other_file(identity, identity_of(identity_path));
    const bool recovers = file_exists(RECOVERY_SIGNAL_FILE);
    const bool is_standby = file_exists(STANDBY_SIGNAL_FILE);
    Mark mark = unstored.number > 0 ? unstored : known;
    if (is_standby)
        mark = {recovers ? ignored_signal : 0, Evidence::undecided};
    else if (file_exists(BACKUP_LABEL_FILE) || (recovers && known.number != ignored_signal))
        mark = new_mark(Evidence::backup);
    else if (is_copied)
        mark = new_mark(Evidence::copied_files);
    else if (mark.number == ignored_signal && !recovers)
        mark.number = 0;
    const bool is_stored = mark == known || store_mark(mark);
    unstored = is_stored ? Mark{} : mark;
    // The old identity is evidence until the mark has replaced it.
    if (is_stored && (is_standby || identity != Identity{}) && identity != identity_of(identity_path))
        write_identity();
    // An old primary can outlive a failover, and whoever resumes a copy knows of its original.
    ignores_rivals |= mark.evidence == Evidence::undecided || (mark.number > 0 && mark != known);
    shared_mark->mark = mark;
    shared_mark->ignores_rivals = ignores_rivals;
}

void remember_data_directory()
{
    if (!shared_mark->has_identity.exchange(true) && !file_exists(identity_path))
        pg::call([] { write_identity(); });
}

bool is_promotion_undecided()
{
    return shared_mark->mark.load().evidence == Evidence::undecided;
}

std::string former_upstream()
{
    return *PrimaryConnInfo != '\0' || first_upstream == nullptr ? PrimaryConnInfo : first_upstream;
}

void decide_promotion(bool is_copy)
{
    pg::call(
        [&] { publish_mark(is_copy ? new_mark(Evidence::living_primary) : Mark{shared_mark->mark.load().number}); });
}

void note_own_lease()
{
    shared_mark->ignores_rivals = true;
}

void note_rival_for_lease()
{
    if (pg::settings::pause_restored && !shared_mark->ignores_rivals.exchange(true))
        pg::call([] { publish_mark(new_mark(Evidence::held_lease)); });
}

} // namespace outbox::worker
