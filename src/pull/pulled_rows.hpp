// Turns the rows of a source into events of the log. C++ regime, inside a transaction.
#pragma once

#include "pull/source_table.hpp"

namespace outbox::pull {

struct Appended {
    std::int64_t events = 0;
    std::int64_t duplicates = 0;     // their events or dead letters exist already
    std::vector<std::string> errors; // of the rows that have become dead letters
};

struct RowOrigin {
    int pull_id;
    const std::string &name; // of the foreign table
    const Plan &plan;
    const std::string &source; // its ID, if it keeps the rows
};

Appended append_rows(const RowOrigin &origin, std::span<const SourceRow> rows);

// The rows that have a dead letter because they are too large, for SourceTable::pass_over_only().
std::vector<std::string> find_too_large_rows(int pull_id, const std::string &name);

} // namespace outbox::pull
