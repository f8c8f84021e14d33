// The advisory locks of the extension. Those that SQL takes carry 1 or 2 in their fourth field (lockfuncs.c), so these
// are out of its reach.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "miscadmin.h"
#include "storage/lock.h"
}

#include <cstdint>

namespace outbox::pg {

enum class LockClass : std::uint16_t {
    keeper = 0x0B01,       // of the database
    lane = 0x0B02,         // relay, lane
    ordering_key = 0x0B03, // hash
    entity = 0x0B04,       // hash of an entity type: of all its ordering keys
    parked = 0x0B05,       // relay: its parked events
};

inline LOCKTAG advisory_lock(LockClass lock_class, std::uint32_t id, std::uint32_t part)
{
    LOCKTAG tag;
    SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, id, part, static_cast<std::uint16_t>(lock_class));
    return tag;
}

inline LOCKTAG lock_of_lane(int relay_id, int lane)
{
    return advisory_lock(LockClass::lane, static_cast<std::uint32_t>(relay_id), static_cast<std::uint32_t>(lane));
}

} // namespace outbox::pg
