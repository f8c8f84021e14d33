// An invalidation alone is no change: the server also resets all caches of a process that has missed too many
// invalidations, as during a large migration. A worker discards what it has just read when the count goes up, so
// repeated resets would stop its delivery. The catalogs are therefore compared with what they were.
#include "relay/broker/server_changes.hpp"

#include "pg/compat.hpp"
#include "pg/guard.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_foreign_server.h"
#include "catalog/pg_user_mapping.h"
#include "common/hashfn.h"
#include "storage/lmgr.h"
#include "utils/inval.h"
#include "utils/syscache.h"
}

namespace outbox::relay {

namespace {

bool is_invalidated = true;

void on_invalidation(Datum, pg::compat::CacheId, std::uint32_t)
{
    is_invalidated = true;
}

// Of the transactions that wrote the rows, in any order. nullopt: a catalog is locked, and waiting could end the worker
// with a lock timeout. Server regime.
std::optional<std::uint64_t> hash_of_writers()
{
    std::uint64_t hash = 0;
    for (const Oid catalog : {ForeignServerRelationId, UserMappingRelationId}) {
        if (!ConditionalLockRelationOid(catalog, AccessShareLock))
            return std::nullopt;
        Relation rows = table_open(catalog, NoLock);
        SysScanDesc scan = systable_beginscan(rows, InvalidOid, false, nullptr, 0, nullptr);
        while (HeapTuple row = systable_getnext(scan))
            hash += hash_bytes_uint32_extended(HeapTupleHeaderGetRawXmin(row->t_data), catalog);
        systable_endscan(scan);
        table_close(rows, AccessShareLock);
    }
    return hash;
}

std::optional<std::uint64_t> catalog_hash()
{
    std::optional<std::uint64_t> hash;
    const auto read = [&] { hash = pg::call([] { return hash_of_writers(); }); };
    if (IsTransactionState())
        read();
    else
        in_transaction("looking for changes", read);
    return hash;
}

} // namespace

std::uint32_t server_changes()
{
    static std::uint32_t changes = 0;
    static std::optional<std::uint64_t> known_hash;
    static bool registered = false;
    if (!std::exchange(registered, true))
        pg::call([] {
            CacheRegisterSyscacheCallback(FOREIGNSERVEROID, on_invalidation, 0);
            CacheRegisterSyscacheCallback(USERMAPPINGOID, on_invalidation, 0);
        });
    if (std::exchange(is_invalidated, false)) {
        // It counts as a change unless the catalogs are known to be the same, also if reading them throws.
        ++changes;
        const std::optional<std::uint64_t> before = std::exchange(known_hash, std::nullopt);
        known_hash = catalog_hash();
        if (known_hash && known_hash == before)
            --changes;
    }
    return changes;
}

} // namespace outbox::relay
