#include "relay/store/claim_board.hpp"

#include "worker/registry.hpp"

extern "C" {
#include "storage/lwlock.h"
#include "utils/timestamp.h"
}

namespace outbox::relay {

namespace {

RecentReads *board;
LWLockPadded *locks; // one per slot

Size shmem_size()
{
    return mul_size(sizeof(RecentReads), static_cast<Size>(registry_capacity()));
}

// Change must not raise errors.
template <typename Change>
void change(int slot, Change &&change)
{
    LWLockAcquire(&locks[slot].lock, LW_EXCLUSIVE);
    change(board[slot]);
    LWLockRelease(&locks[slot].lock);
}

} // namespace

pg::SharedArea claim_board_area()
{
    const auto attach = [](void *memory, bool, LWLockPadded *given) {
        board = static_cast<RecentReads *>(memory);
        locks = given;
    };
    return {"outbox_relay claims", shmem_size(), attach, registry_capacity()};
}

void show_claims(int slot, log::EventId first, log::EventId last, const log::Snapshot &visible, bool again)
{
    const TimestampTz now = GetCurrentTimestamp();
    change(slot, [&](RecentReads &reads) { reads.add(first, last, visible, now, again); });
}

void show_no_claims(int slot)
{
    change(slot, [](RecentReads &reads) { reads.give_up(); });
}

void clear_claims(int slot)
{
    change(slot, [](RecentReads &reads) { reads = RecentReads{}; });
}

std::unique_ptr<RecentReads> read_claims(int relay_id, int lane)
{
    auto reads = std::make_unique<RecentReads>();
    int slot = -1;
    {
        const RegistryLock lock;
        slot = find_lane(MyDatabaseId, relay_id, lane);
    }
    if (slot >= 0)
        change(slot, [&](const RecentReads &shown) { *reads = shown; });
    return reads;
}

} // namespace outbox::relay
