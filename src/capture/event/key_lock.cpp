#include "capture/event/key_lock.hpp"

#include "capture/event/key_wait.hpp"
#include "pg/advisory_lock.hpp"
#include "pg/compat.hpp"
#include "pg/text_view.hpp"

extern "C" {
#include "access/twophase.h"
#include "common/hashfn.h"
}

namespace outbox::capture {

namespace {

std::uint64_t hash(std::string_view string, std::uint64_t seed)
{
    if (string.data() == nullptr)
        return seed;
    return hash_bytes_extended(reinterpret_cast<const unsigned char *>(string.data()), static_cast<int>(string.size()),
                               seed);
}

LOCKTAG tag_of(pg::LockClass lock_class, std::uint64_t id)
{
    return pg::advisory_lock(lock_class, static_cast<std::uint32_t>(id >> 32), static_cast<std::uint32_t>(id));
}

// The shared lock belongs to the top-level transaction, so that any subtransaction can release it.
void share_entity(const LOCKTAG &entity, bool wanted)
{
    if (pg::compat::holds_lock(entity, RowExclusiveLock) == wanted)
        return;
    if (wanted)
        return acquire_key_lock(entity, RowExclusiveLock, TopTransactionResourceOwner);
    ResourceOwner statement = CurrentResourceOwner;
    CurrentResourceOwner = TopTransactionResourceOwner;
    (void)LockRelease(&entity, RowExclusiveLock, false);
    CurrentResourceOwner = statement;
}

void lock_entity(const LOCKTAG &entity)
{
    share_entity(entity, false);
    acquire_key_lock(entity, ExclusiveLock, CurTransactionResourceOwner);
}

} // namespace

// Of a transaction: a share of the lock table that many of its kind leave room for.
int single_key_limit()
{
    return pg::compat::locks_per_transaction() * (MaxBackends + max_prepared_xacts) / 32;
}

KeyHash key_of(const text *entity_type, std::string_view key)
{
    const std::uint64_t entity = hash(pg::view_of(entity_type), 0);
    return {.entity = entity, .key = hash(key, entity)};
}

KeyHash key_of(const log::NewEvent &event)
{
    return key_of(event.entity_type, pg::view_of(event.ordering_key != nullptr ? event.ordering_key : event.entity_id));
}

void lock_key(const KeyHash &key)
{
    static LocalTransactionId transaction = InvalidLocalTransactionId;
    static int single_keys = 0;
    if (transaction != pg::compat::my_local_transaction_id()) {
        transaction = pg::compat::my_local_transaction_id();
        single_keys = 0;
    }

    const LOCKTAG entity = tag_of(pg::LockClass::entity, key.entity);
    const LOCKTAG single = tag_of(pg::LockClass::ordering_key, key.key);
    if (pg::compat::holds_lock(single, ExclusiveLock))
        return;
    if (!pg::compat::holds_lock(entity, ExclusiveLock)) {
        if (single_keys < single_key_limit()) {
            share_entity(entity, true);
            acquire_key_lock(single, ExclusiveLock, CurTransactionResourceOwner);
            single_keys++;
            return;
        }
        lock_entity(entity);
    }
    acquire_key_lock(single, ExclusiveLock, CurrentResourceOwner);
    (void)LockRelease(&single, ExclusiveLock, false);
}

bool try_lock_key(const KeyHash &key)
{
    const LOCKTAG entity = tag_of(pg::LockClass::entity, key.entity);
    const LOCKTAG single = tag_of(pg::LockClass::ordering_key, key.key);
    return LockAcquire(&entity, RowExclusiveLock, false, true) != LOCKACQUIRE_NOT_AVAIL &&
           LockAcquire(&single, ExclusiveLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
}

void KeySet::add(const KeyHash &key)
{
    const KeyHash whole{.entity = key.entity, .key = 0};
    if (std::binary_search(keys_, keys_ + count_, whole) || std::binary_search(keys_, keys_ + count_, key))
        return;
    const Size size = sizeof(KeyHash) * (count_ + 1);
    keys_ = static_cast<KeyHash *>(keys_ == nullptr ? MemoryContextAlloc(TopTransactionContext, size)
                                                    : repalloc(keys_, size));
    KeyHash *end = keys_ + count_;
    if (count_ < single_key_limit()) {
        *end = key;
    } else {
        end = std::remove_if(keys_, end, [&](const KeyHash &known) { return known.entity == key.entity; });
        *end = whole;
    }
    std::rotate(std::upper_bound(keys_, end, *end), end, end + 1);
    count_ = static_cast<int>(end + 1 - keys_);
}

void KeySet::lock() const
{
    for (int i = 0; i < count_; i++) {
        if (keys_[i].key == 0)
            lock_entity(tag_of(pg::LockClass::entity, keys_[i].entity));
        else
            lock_key(keys_[i]);
    }
}

} // namespace outbox::capture
