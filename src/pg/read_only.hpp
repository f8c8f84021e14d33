// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "access/xact.h"
}

namespace outbox::pg {

// For work that earlier writes of the transaction have put off: SET TRANSACTION READ ONLY may have followed them. After
// an error, the abort of the (sub)transaction restores the mode.
template <typename F>
void despite_read_only(F &&body)
{
    const bool read_only = std::exchange(XactReadOnly, false);
    body();
    XactReadOnly = read_only;
}

} // namespace outbox::pg
