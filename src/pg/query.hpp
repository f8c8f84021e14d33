// SQL for code that is not in a hurry (C++ regime): one statement, text in, text out. Inside a transaction.
// typed_query.hpp adds other types and kept plans.
#pragma once

#include "pg/guard.hpp"

#include <optional>
#include <string>
#include <vector>

struct _SPI_plan;

namespace outbox::pg {

using Value = std::optional<std::string>; // nullopt: SQL null
using Row = std::vector<Value>;

// Runs the statement in a snapshot of its own. Arguments are $1, $2 ... of type text: cast them in the statement.
// Returns the rows it produced (of SELECT or RETURNING), all values in their text form. Throws pg::Error.
std::vector<Row> query(const std::string &statement, const std::vector<Value> &arguments = {});

// For a function that a user's query calls for its rows: while this lives, query() reads in the snapshot of that query,
// so that what the function says fits what the query sees. It can only read.
class CallersSnapshot {
  public:
    CallersSnapshot();
    ~CallersSnapshot();
    CallersSnapshot(const CallersSnapshot &) = delete;
    CallersSnapshot &operator=(const CallersSnapshot &) = delete;
};

// For a function that users call thousands of times in a row, and whose many small statements take longer to plan than
// to run. While this lives, select(), change() and query() keep the plan of each statement for the life of the process.
// So the statements must not contain values, or their number would have no limit.
class KeptPlans {
  public:
    KeptPlans();
    ~KeptPlans();
    KeptPlans(const KeptPlans &) = delete;
    KeptPlans &operator=(const KeptPlans &) = delete;
};

// Prepares a statement for the life of the process (server regime, connected to SPI).
_SPI_plan *kept_plan(const char *statement, int count, const Oid *types, int cursor_options = 0);

// Around a statement that changes tables of the schema (server regime). In a session with the replication role
// `replica` they take no rows (log/foreign_rows.cpp), for these might be another installation's. An error undoes it.
int enter_own_statement();
void leave_own_statement(int nest_level);

// An argument of an SQL function that is a text, and not null.
std::string text_argument(FunctionCallInfo fcinfo, int number);
// One that is a jsonb, and not null, as JSON text. It must be within option_limits.hpp.
std::string jsonb_argument(FunctionCallInfo fcinfo, int number);
// One that is an interval, and not null, as SQL reads it.
std::string interval_argument(FunctionCallInfo fcinfo, int number);

// JSON text as the result of a function that returns jsonb.
Datum jsonb_result(const std::string &json);

// Adds a row, in the text form of its values, to the result of a set-returning function that materializes it.
void store_row(FunctionCallInfo fcinfo, const Row &row);

// A timestamptz that was selected as microseconds since 2000, which is how the server keeps it; 0: null.
inline std::int64_t time_of(const Value &value)
{
    return value ? std::stoll(*value) : 0;
}

} // namespace outbox::pg
