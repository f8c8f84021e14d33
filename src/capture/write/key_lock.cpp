#include "capture/write/key_lock.hpp"

#include "pg/advisory_lock.hpp"
#include "pg/compat.hpp"
#include "pg/transaction_lock.hpp"

extern "C" {
#include "access/twophase.h"
#include "common/hashfn.h"
}

namespace outbox::capture {

namespace {

// Of a transaction: a share of the lock table that many of its kind leave room for.
int single_key_limit()
{
    return max_locks_per_xact * (MaxBackends + max_prepared_xacts) / 32;
}

std::uint64_t hash(const text *string, std::uint64_t seed)
{
    if (string == nullptr)
        return seed;
    return hash_bytes_extended(reinterpret_cast<const unsigned char *>(VARDATA_ANY(string)),
                               static_cast<int>(VARSIZE_ANY_EXHDR(string)), seed);
}

// Returns false if the transaction held it before.
bool lock(std::uint64_t id, pg::LockClass lock_class, LOCKMODE mode)
{
    const LOCKTAG tag =
        pg::advisory_lock(lock_class, static_cast<std::uint32_t>(id >> 32), static_cast<std::uint32_t>(id));
    return pg::lock_until_end(tag, mode) != LOCKACQUIRE_ALREADY_HELD;
}

} // namespace

void lock_key(const text *entity_type, const text *key)
{
    static LocalTransactionId transaction = InvalidLocalTransactionId;
    static int single_keys = 0;
    if (transaction != pg::compat::my_local_transaction_id()) {
        transaction = pg::compat::my_local_transaction_id();
        single_keys = 0;
    }

    const std::uint64_t entity = hash(entity_type, 0);
    (void)lock(entity, pg::LockClass::entity, RowExclusiveLock);
    if (single_keys >= single_key_limit())
        (void)lock(entity, pg::LockClass::entity, ExclusiveLock);
    else if (lock(hash(key, entity), pg::LockClass::ordering_key, ExclusiveLock))
        single_keys++;
}

} // namespace outbox::capture
