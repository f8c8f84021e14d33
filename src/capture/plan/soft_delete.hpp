// What the value of a rule's soft_delete column says about its row. Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// An update that raises the state is the soft delete. Only the DELETE of a `deleted` row makes no event: a second
// delete event does less harm than none.
enum class RowState : std::uint8_t {
    live,    // null, false or 0
    unknown, // possibly the application's own sentinel for "live", such as 'infinity' or -1
    deleted,
};

struct SoftDelete {
    int index; // of the column; -1: the rule has none
    Oid type;
    bool uses_sentinel; // the column's definition shows that live rows hold some other value
};

SoftDelete compile_soft_delete(const Rule &rule, Relation table);

// The value is not null.
RowState state_of_value(const SoftDelete &column, Datum value);

} // namespace outbox::capture
