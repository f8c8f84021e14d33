// C++ regime, inside a transaction.
#pragma once

#include "pg/guard.hpp"

extern "C" {
#include "utils/memutils.h"
}

namespace outbox::pg {

// Frees what the body has allocated, because a transaction may run thousands. After an error, the abort does that.
template <typename F>
auto in_temporary_memory(F &&body)
{
    MemoryContext memory =
        call([] { return AllocSetContextCreate(CurrentMemoryContext, "outbox step", ALLOCSET_DEFAULT_SIZES); });
    MemoryContext caller = MemoryContextSwitchTo(memory);
    auto result = body();
    MemoryContextSwitchTo(caller);
    MemoryContextDelete(memory);
    return result;
}

} // namespace outbox::pg
