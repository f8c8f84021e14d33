// How the extension's own SQL names a tracked table and its operators. Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "utils/rel.h"
}

namespace outbox::capture {

// A FROM item with the rows that the table's rule captures, as inheritance.hpp defines them. The current user is the
// rule's owner, who may have no privilege on a partition, and then reads it through its parent.
// Without an alias, the item has the name of the table.
const char *from_item(Relation table, const char *alias = nullptr);

// OPERATOR(schema.name), which no search_path can give another meaning.
const char *qualified_operator(Oid operator_oid);

} // namespace outbox::capture
