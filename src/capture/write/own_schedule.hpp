// Changes a scheduled event that the current transaction has written, in constant time. Server regime.
//
// Each change leaves a row version that stays until the transaction ends. A search by key visits all of them, and so
// does the uniqueness check of every INSERT and UPDATE. Repeated calls for one key would thus take quadratic time.
//
// So the table's trigger notes where each key's latest version is, and later calls change it without the executor.
// They need no uniqueness check: other sessions wait for our uncommitted version, even if we have deleted it, and the
// trigger has seen what this session's finished statements wrote. While an update is pending, the table may lack the
// trigger, and every call then uses SQL.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "access/htup.h"
#include "utils/rel.h"
}

namespace outbox::capture {

struct OwnVersion {
    Relation table; // open until close()
    const text *key;
    HeapTuple row; // null: it was cancelled

    // `next` has the table's columns, and the same key.
    void replace(HeapTuple next) const;
    void remove() const;
    void close() const;
};

void note_own_version(Relation table, const text *key, HeapTuple row);
// Returns nothing if the caller must use SQL. `columns` is the number of columns that it can fill.
std::optional<OwnVersion> find_own_version(const text *key, int columns);

} // namespace outbox::capture
