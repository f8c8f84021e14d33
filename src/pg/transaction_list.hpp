// A list that is empty at the start of each transaction. Rolling back to a savepoint does not change it. Declare it
// static. Server regime.
#pragma once

#include "pg/compat.hpp"

namespace outbox::pg {

template <typename T>
class TransactionList {
  public:
    void add(const T &item)
    {
        MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
        items_ = lappend(current(), new (palloc(sizeof(T))) T(item));
        transaction_ = compat::my_local_transaction_id();
        MemoryContextSwitchTo(caller);
    }

    // Null: no item matches.
    template <typename F>
    T *find(F &&matches) const
    {
        for (int i = 0; i < size(); i++)
            if (matches(at(i)))
                return &at(i);
        return nullptr;
    }

    int size() const { return list_length(current()); }
    T &at(int place) const { return *static_cast<T *>(list_nth(items_, place)); }

  private:
    List *current() const { return transaction_ == compat::my_local_transaction_id() ? items_ : NIL; }

    List *items_ = NIL;
    LocalTransactionId transaction_ = InvalidLocalTransactionId;
};

} // namespace outbox::pg
