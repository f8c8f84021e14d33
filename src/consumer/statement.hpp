// What the statement that has called outbox.receive() does with its rows. The plan shows whether it can drop or reorder
// them, which endangers the order of a key, and an executor hook sees whether it has hidden them all. Rows that a
// driver fetches and then drops cannot be seen, and neither can the query around a function that calls receive().
#pragma once

#include "pg/postgres.hpp"

#include <memory>

struct SnapshotData;

namespace outbox::consumer {

// What a plan can do to the rows of one call of outbox.receive() on their way to the result.
struct PlanEffects {
    bool filters = false; // with a condition or a join
    bool reorders = false;
    bool aggregates = false; // so the number of its rows says nothing about the events

    // Whether the client sees every event before the last one that it sees, in order.
    bool keeps_sequence() const { return !filters && !reorders; }
};

struct Statement {
    PlanEffects plan;
    bool has_returned_rows = false;
    SnapshotData *snapshot = nullptr; // null if it reads no table

    // Whether it reads tables with a snapshot from before that transaction's commit. Only during the call of receive().
    bool misses_rows_of(std::uint64_t xid) const;
    // For a client that has named no event: whether its query is the cause.
    bool has_hidden_all() const { return plan.filters && (!has_returned_rows || plan.aggregates); }
};

// C++ regime. The result is kept up to date until the statement ends.
std::shared_ptr<const Statement> watch_statement(FunctionCallInfo receive_call);

void install_statement_hook();

} // namespace outbox::consumer
