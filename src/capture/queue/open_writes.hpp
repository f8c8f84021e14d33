// The statements that are changing rows in this backend, and whose AFTER triggers may therefore not have fired yet.
// write/write_hooks.hpp keeps this state. Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "executor/execdesc.h"
#include "replication/logicalworker.h"
}

namespace outbox::capture {

struct OpenWrite {
    const QueryDesc *execution; // null: COPY
    const OpenWrite *outer;
};

struct OpenWrites {
    const OpenWrite *innermost = nullptr;
    // These two last until the outermost statement ends. After an error they last longer, which only costs time.
    bool has_overtaking_change = false;
    std::uint64_t cascaded_tables = 0; // table_bit() of the tables that foreign key actions have changed

    // An apply worker changes rows without the executor's hooks, so it counts as an open statement throughout.
    bool any() const { return innermost != nullptr || IsLogicalWorker(); }
    bool are_nested() const { return innermost != nullptr && (innermost->outer != nullptr || IsLogicalWorker()); }
    static std::uint64_t table_bit(Oid table) { return std::uint64_t{1} << (table % 64); }
};

inline OpenWrites open_writes;

} // namespace outbox::capture
