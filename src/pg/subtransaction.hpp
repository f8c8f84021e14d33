// C++ regime, inside a transaction.
#pragma once

#include "pg/guard.hpp"

extern "C" {
#include "access/xact.h"
#include "utils/resowner.h"
}

namespace outbox::pg {

// Runs the body in a subtransaction, and rolls that back. So no lock, setting, role or palloc'd memory of the body
// remains in the caller's transaction. Exceptions pass through.
inline void then_roll_back(const std::function<void()> &body)
{
    MemoryContext memory = CurrentMemoryContext;
    ResourceOwner owner = CurrentResourceOwner;
    call([] { BeginInternalSubTransaction(nullptr); });
    std::exception_ptr failure;
    try {
        body();
    } catch (...) {
        failure = std::current_exception(); // the server must not be called inside a catch block
    }
    call([] { RollbackAndReleaseCurrentSubTransaction(); });
    MemoryContextSwitchTo(memory);
    CurrentResourceOwner = owner;
    if (failure)
        std::rethrow_exception(failure);
}

} // namespace outbox::pg
