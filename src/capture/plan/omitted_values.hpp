// Makes an oversized payload fit by leaving out its largest values. Server regime.
#pragma once

#include "capture/json/columns.hpp"

namespace outbox::capture {

// Members that have to go whatever their size in the payload: that of a giant value holds null, and a list that is too
// long has none. Each string starts with `,"name":`.
struct Omissions {
    List *data;
    List *previous;
};

// The payload with the members "truncated", "size" and "omitted". The columns of `identity` stay. Returns null if it
// cannot fit.
text *without_largest_values(const text *payload, const ColumnList &identity, const Omissions &omissions,
                             std::size_t size, std::size_t limit);

} // namespace outbox::capture
