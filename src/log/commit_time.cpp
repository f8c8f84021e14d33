// Each transaction has the place that its number gives, which it takes from the one 65536 before it. Nothing is locked:
// a reader that finds another transaction there, before or after it has read the time, knows nothing.
#include "log/commit_time.hpp"

#include "pg/extension.hpp"

extern "C" {
#include "utils/timestamp.h"
#include "utils/xid8.h"
}

OUTBOX_SQL_FUNCTION(outbox_commit_time)

namespace outbox::log {

namespace {

constexpr std::size_t places = 65'536;

struct Commit {
    std::atomic<std::uint64_t> xid; // 0: none, or it is being written
    std::atomic<TimestampTz> at;
};
static_assert(std::atomic<std::uint64_t>::is_always_lock_free, "shared between processes");

Commit *commits; // null: the library is not preloaded

Commit &place_of(FullTransactionId xid)
{
    return commits[U64FromFullTransactionId(xid) % places];
}

} // namespace

pg::SharedArea commit_times_area()
{
    return {"outbox_relay commit times", sizeof(Commit) * places, [](void *memory, bool is_new, LWLockPadded *) {
                commits = is_new ? new (memory) Commit[places]() : static_cast<Commit *>(memory);
            }};
}

void note_commit(FullTransactionId xid)
{
    Commit &commit = place_of(xid);
    commit.xid.store(0, std::memory_order_relaxed);
    commit.at.store(GetCurrentTimestamp(), std::memory_order_release);
    commit.xid.store(U64FromFullTransactionId(xid), std::memory_order_release);
}

TimestampTz commit_time(FullTransactionId xid)
{
    if (commits == nullptr)
        return 0;
    const Commit &commit = place_of(xid);
    const std::uint64_t wanted = U64FromFullTransactionId(xid);
    if (commit.xid.load(std::memory_order_acquire) != wanted)
        return 0;
    const TimestampTz at = commit.at.load(std::memory_order_acquire);
    return commit.xid.load(std::memory_order_relaxed) == wanted ? at : 0;
}

} // namespace outbox::log

Datum outbox_commit_time(PG_FUNCTION_ARGS)
{
    const TimestampTz time = outbox::log::commit_time(PG_GETARG_FULLTRANSACTIONID(0));
    if (time == 0)
        PG_RETURN_NULL();
    PG_RETURN_TIMESTAMPTZ(time);
}
