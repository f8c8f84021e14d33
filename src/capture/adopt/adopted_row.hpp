// outbox.adopted_row(), the function of an adopted table's two triggers. Server regime.
#pragma once

#include "capture/adopt/row_reader.hpp"

namespace outbox::capture {

// Writes the row's event. The current user needs no privilege for that.
void emit_row(const RowReader &reader, HeapTuple row, TupleDesc columns, Oid table);

} // namespace outbox::capture
