// What the statement that has called outbox.receive() does with its rows, so that an acknowledgement does not silently
// cover events that the client never saw. The plan shows whether it can drop or reorder them, and an executor hook sees
// whether the client stops fetching. Rows that a driver fetches and then drops cannot be seen, and neither can the
// query around a function that calls receive().
#pragma once

#include "pg/postgres.hpp"

#include <memory>

struct SnapshotData;

namespace outbox::consumer {

// What a plan can do to the rows of one call of outbox.receive() on their way to the result.
struct PlanEffects {
    bool filters = false; // with a condition or a join
    bool reorders = false;
    bool limits = false;     // to the first rows
    bool aggregates = false; // so the number of its rows says nothing about the events

    // Whether the client sees every event before the last one that it sees, in order.
    bool keeps_sequence() const { return !filters && !reorders; }
};

struct Statement {
    PlanEffects plan;
    std::uint64_t rows = 0;           // returned so far
    bool is_suspended = false;        // the last fetch has stopped at its row limit
    SnapshotData *snapshot = nullptr; // null if it reads no table

    // Whether it reads tables with a snapshot from before that transaction's commit. Only during the call of receive().
    bool misses_rows_of(std::uint64_t xid) const;
    bool has_unread_events(std::size_t events) const { return is_suspended && !plan.aggregates && rows < events; }
    // For a client that has named no event: whether its query is the cause.
    bool has_hidden_all() const { return plan.filters && (rows == 0 || plan.aggregates); }
};

// C++ regime. The result is kept up to date until the statement ends.
std::shared_ptr<const Statement> watch_statement(FunctionCallInfo receive_call);

void install_statement_hook();

} // namespace outbox::consumer
