// What a pull asks the source about its table. outbox.adopt() asks all of it, and the worker repeats what can make it
// miss rows. C++ regime; throws what a SourceSession throws.
#pragma once

#include "pull/pull_plan.hpp"

namespace outbox::pull {

struct TableShape {
    std::string oid;
    std::vector<std::string> key;
    std::vector<std::string> key_types;
    std::vector<std::string> order; // empty: the order of insertion is unknown
    bool is_ordered_by_time = false;
    std::string sequence;      // the OID of the one that gives the order; "": none
    std::string sequence_file; // RESTART gives it a new one
};

// Throws SourceError if the table cannot be pulled.
TableShape find_shape(SourceSession &session, const Plan &plan);

struct Advice {
    std::string message;
    std::string hint;
    bool operator==(const Advice &) const = default;
};

// What the user should know before the pull begins. `read` is the statement that reads pending rows.
std::vector<Advice> advise(SourceSession &session, const Plan &plan, const TableShape &shape, const std::string &read);

// Why a running pull may not see new rows. Throws SourceError if it can see none.
std::optional<Advice> find_hidden_rows(SourceSession &session, const Plan &plan, const TableShape &shape);

// Whether the table is that of the current SQL edition, and the puller has the purpose "pull" there.
bool may_keep_rows(SourceSession &session, const Plan &plan);
SourceError cannot_keep_rows();

// The fields that outbox.adopt() would detect among the columns of the source, as the foreign table may have fewer.
// Inside a transaction.
ColumnMap guess_source_columns(SourceSession &session, const Plan &plan);

// The severity, name and detail of each problem of the SQL edition's triggers and rules, if the puller may see them.
std::vector<SourceSession::Row> find_capture_problems(SourceSession &session);

// The items, each after the prefix, with commas between them.
std::string sql_list(const std::vector<std::string> &items, const std::string &prefix = {});

} // namespace outbox::pull
