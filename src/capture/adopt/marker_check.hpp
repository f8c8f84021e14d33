// Adoption sets the markers of each new row before it is stored, which the table may never have allowed for an INSERT.
// Server regime.
#pragma once

#include "capture/adopt/column_map.hpp"

namespace outbox::capture {

// Raises an error if the table or one of its partitions would reject a marked row. With `warn`, also reports the
// constraints and policies for which that depends on the row. Checks run as the table's owner.
void check_markers(Oid table, const ColumnMap &map, bool warn);

} // namespace outbox::capture
