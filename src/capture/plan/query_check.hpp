// What the SQL of a rule may be: one query that only reads, gives what its key needs, and may be run by the table's
// owner. Found out when the rule is made, where the server would find it out when the first row changes, or never.
//
// Server regime.
#pragma once

#include "capture/plan/plan.hpp"

extern "C" {
#include "executor/spi.h"
}

namespace outbox::capture {

enum class QueryGives : std::uint8_t {
    one_value,
    values,
    members, // the columns of an object, or the whole object as one column of type json or jsonb
};

// Raises invalid_parameter_value, duplicate_column, insufficient_privilege.
void check_rule_query(SPIPlanPtr plan, QueryGives gives);

// Whether the node is $1, $2, or coalesce() of them.
bool is_changed_row(const void *node);

// What queries read of $1 and $2.
struct RowUse {
    List *named = NIL; // attribute numbers
    bool is_whole = false;
    bool is_copied = false; // whole, and not only by functions that were written for the table
    List *texts = NIL;      // of the queries

    void add(SPIPlanPtr plan);
    bool has_identifier(const char *name) const;
    // As a word of a string, such as '{card,pin}'.
    bool has_in_string(const char *name) const;
};

bool is_whole_object(const ColumnList &columns);

} // namespace outbox::capture
