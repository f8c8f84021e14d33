#include "relay/store/claim_board.hpp"

#include "worker/registry.hpp"

extern "C" {
#include "storage/lwlock.h"
#include "utils/timestamp.h"
}

namespace outbox::relay {

namespace {

// Claims are large, and only a running lane has any. So there is one board per worker process, which a lane keeps
// until another needs it.
struct Board {
    std::optional<int> lane_slot; // under the registry's lock
    RecentReads reads;
};

std::span<Board> boards;
LWLockPadded *locks; // one per board

// Change must not raise errors.
template <typename Change>
void change(Board &board, Change &&change)
{
    LWLock *lock = &locks[&board - boards.data()].lock;
    LWLockAcquire(lock, LW_EXCLUSIVE);
    change(board.reads);
    LWLockRelease(lock);
}

// Under the registry's lock. Null: none.
Board *find_board(std::optional<int> slot)
{
    const auto found = std::ranges::find(boards, slot, &Board::lane_slot);
    return found == boards.end() ? nullptr : &*found;
}

Board &own_board(int slot)
{
    static Board *own = nullptr;
    if (own != nullptr)
        return *own;
    const RegistryLock lock;
    own = find_board(slot);
    if (own != nullptr)
        return *own;
    own = find_board(std::nullopt);
    if (own == nullptr) // the launcher takes a worker process too, so not all of these lanes can be running
        own = &*std::ranges::find(boards, 0,
                                  [](const Board &board) { return lane_entry(board.lane_slot.value_or(0)).pid; });
    own->lane_slot = slot;
    change(*own, [](RecentReads &reads) { reads = RecentReads{}; });
    return *own;
}

} // namespace

pg::SharedArea claim_board_area()
{
    const auto attach = [](void *memory, bool is_new, LWLockPadded *given) {
        boards = {static_cast<Board *>(memory), static_cast<std::size_t>(max_worker_processes)};
        locks = given;
        if (is_new)
            std::uninitialized_value_construct(boards.begin(), boards.end());
    };
    return {"outbox_relay claims", mul_size(sizeof(Board), static_cast<Size>(max_worker_processes)), attach,
            max_worker_processes};
}

void show_claims(int slot, log::EventId first, log::EventId last, const log::Snapshot &visible, bool again)
{
    const TimestampTz now = GetCurrentTimestamp();
    change(own_board(slot), [&](RecentReads &reads) { reads.add(first, last, visible, now, again); });
}

void show_no_claims(int slot)
{
    change(own_board(slot), [](RecentReads &reads) { reads.give_up(); });
}

void clear_claims(int slot)
{
    if (Board *board = find_board(slot))
        board->lane_slot.reset();
}

std::unique_ptr<RecentReads> read_claims(int relay_id, int lane)
{
    auto reads = std::make_unique<RecentReads>();
    const RegistryLock lock;
    if (Board *board = find_board(find_lane(MyDatabaseId, relay_id, lane)))
        change(*board, [&](const RecentReads &shown) { *reads = shown; });
    return reads;
}

} // namespace outbox::relay
