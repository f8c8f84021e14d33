// Runs rule queries for many rows under one snapshot. Starting and ending the executor costs more than the index
// lookups of a typical query, so a batch keeps it open and rescans the plan for each row.
//
// Server regime. A batch stays within one subtransaction, whose abort releases what it holds.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "executor/spi.h"
#include "utils/plancache.h"
}

namespace outbox::capture {

// The query's parameters: the new and the old row.
struct QueryRows {
    Datum values[2];
    char nulls[2];
};

struct QueryResult {
    std::uint64_t rows; // counted up to 2
    HeapTuple first;
    TupleDesc columns;
};

const CachedPlanSource &source_of(SPIPlanPtr plan);

// Runs a saved plan outside a batch, in the active snapshot. The caller holds `cached`, so it need not be validated
// again, as SPI would do. The result is in the current memory context.
QueryResult run_once(SPIPlanPtr plan, const CachedPlan &cached, const QueryRows &rows);

// The query in the form that a batch needs. The executor assumes that $1 and $2 never change, and would keep sorted
// rows and subquery results across a rescan. As columns of an outer row, they invalidate whatever depends on them.
const char *rescannable_sql(const char *sql);

class QueryBatch {
  public:
    // Runs a saved plan of rescannable_sql(). Its first run keeps the active snapshot. The result is in the current
    // memory context.
    QueryResult run(SPIPlanPtr plan, const QueryRows &rows);
    bool has(SPIPlanPtr plan) const { return find(plan) != nullptr; }
    bool empty() const { return executions_ == nullptr; }
    void end();

    std::uint64_t ddl_seen = 0; // the server's count of invalidations before the first run

  private:
    struct Execution;
    Execution *find(SPIPlanPtr plan) const;
    Execution *execution_of(SPIPlanPtr plan, const QueryRows &rows);

    MemoryContext memory_ = CurrentMemoryContext;
    Execution *executions_ = nullptr;
};

} // namespace outbox::capture
