// What a plan can do to the rows of one call of outbox.receive() on their way to the result. C++ regime.
#pragma once

#include "pg/postgres.hpp"

struct PlannedStmt;

namespace outbox::consumer {

struct PlanEffects {
    bool filters = false; // with a condition or a join
    bool reorders = false;
    bool limits = false;     // to the first rows
    bool aggregates = false; // so the number of its rows says nothing about the events

    // Whether the client sees every event before the last one that it sees, in order.
    bool keeps_sequence() const { return !filters && !reorders; }
};

// `call` is the function's expression in that plan. If a CTE hands its rows to several readers, all of them count.
PlanEffects effects_on_call(const PlannedStmt &statement, const void *call);

} // namespace outbox::consumer
