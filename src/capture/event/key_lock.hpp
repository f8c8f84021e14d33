// The lock of an ordering key, held until the transaction ends. Rules whose events read other rows take it first:
// two writers of one entity's rows would otherwise each publish what lacks the other's, and nobody the truth.
//
// The lock table is finite, so a transaction locks only so many keys one by one (hashed to 64 bits), and from then on
// all keys of the entity type at once. Whoever locks single keys holds the latter's lock, too, in a mode that only
// that conflicts with. So transactions wait for each other's keys and for bulk loads, and for nothing else.
//
// A transaction releases that shared lock before it waits for the exclusive one, or two bulk loads would deadlock. It
// keeps its single keys meanwhile, so the holder of the exclusive lock still checks each key that it uses.
//
// Server regime.
#pragma once

#include "log/write/append.hpp"

namespace outbox::capture {

struct KeyHash {
    std::uint64_t entity;
    std::uint64_t key;
    auto operator<=>(const KeyHash &) const = default;
};

KeyHash key_of(const text *entity_type, std::string_view key);
KeyHash key_of(const log::NewEvent &event);

// Waits for other transactions that hold the lock.
void lock_key(const KeyHash &key);

// Does not wait. The transaction must lock at most single_key_limit() keys.
bool try_lock_key(const KeyHash &key);
int single_key_limit();

// Keys to be locked together. Every transaction locks them in the same order, so these locks cannot deadlock. The set
// lives in TopTransactionContext, and is bounded like the locks.
class KeySet {
  public:
    void add(const KeyHash &key);
    void lock() const;

  private:
    KeyHash *keys_ = nullptr; // sorted; key 0 stands for the whole entity type
    int count_ = 0;
};

} // namespace outbox::capture
