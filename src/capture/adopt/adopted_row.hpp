// outbox.adopted_row(), the function of an adopted table's two triggers. Server regime.
#pragma once

#include "capture/adopt/column_map.hpp"

namespace outbox::capture {

// Writes the row's event. The current user needs no privilege for that.
void emit_row(const ColumnMap &map, HeapTuple row, TupleDesc columns, Oid table);

} // namespace outbox::capture
