// outbox.adopted_row(), the function of an adopted table's two triggers. Server regime.
#pragma once

#include "capture/adopt/row_reader.hpp"

namespace outbox::capture {

// A row of the backlog was not written by the user in the statement's tag.
enum class RowOrigin : std::uint8_t { statement, backlog };

// Writes the row's event. The current user needs no privilege for that.
void emit_row(const RowReader &reader, HeapTuple row, TupleDesc columns, Oid table, RowOrigin origin);

} // namespace outbox::capture
