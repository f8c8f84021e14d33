// Freeing a full disk takes a little space: lanes must record their progress, and a truncation creates new files. So
// the keepers hold a small file in reserve, and workers release it piece by piece, because the application would take
// whatever is not used immediately. C++ regime.
#pragma once

#include "pg/guard.hpp"

namespace outbox::worker {

// Each use leaves enough of the reserve for the next ones.
enum class DiskNeed { delivery, last_record, truncation };

bool has_disk_room();
// Restores the reserve if the disk has room.
void refill_disk_reserve();
// False: nothing is left for this use.
bool spend_disk_reserve(DiskNeed need);

inline bool is_disk_full(const std::exception &error)
{
    const auto *of_server = dynamic_cast<const pg::Error *>(&error);
    return of_server != nullptr && of_server->sqlstate() == ERRCODE_DISK_FULL;
}

// Repeats a transaction that fails on a full disk, for as long as the reserve lasts.
template <typename F>
void with_disk_reserve(DiskNeed need, F &&transaction)
{
    for (;;)
        try {
            return transaction();
        } catch (const pg::Error &error) {
            if (!is_disk_full(error) || !spend_disk_reserve(need))
                throw;
        }
}

} // namespace outbox::worker
