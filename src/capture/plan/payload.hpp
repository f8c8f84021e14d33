// The JSON of an event: {"data":{...},"previous_attributes":{...}}. Server regime.
#pragma once

#include "capture/plan/change.hpp"

namespace outbox::capture {

struct Answers;

// data: every captured column of the row, and what the rule's queries add, or have in its place; previous_attributes:
// the old values of the changed columns, or what previous_query gave. answers: null if the rule has no queries.
// A rule can ask for a third member, excluded_changes.
text *write_payload(CapturePlan *plan, const Change &change, const Answers *answers);

// Of a row of which nothing but its identity is to be told.
text *identity_payload(const ColumnList &identity, const Row &row);

// In place of a payload of `size` bytes that is too large: the row's identity, and that something is missing.
text *truncated_payload(const ColumnList &identity, const Row &row, std::size_t size);

// Of an event that is about no row.
text *empty_payload();

} // namespace outbox::capture
