// What a pull knows from the local catalog: how to reach the source, and what its columns mean. C++ regime, inside a
// transaction.
#pragma once

#include "capture/adopt/adoption.hpp"
#include "pull/source_session.hpp"

namespace outbox::pull {

using capture::ColumnMap;

// All text is in UTF-8. Names are those at the source, quoted for SQL.
struct Plan {
    std::string server; // the local name
    SourceLogin login;
    std::string table;
    std::string owner;                                       // of the foreign table, in the database's encoding
    std::array<std::string, ColumnMap::field_count> columns; // "": the table has none
    bool payload_is_json = false;
    std::string is_pending;
    std::string has_other_status;   // "": there is no status
    std::string marker_assignments; // "": rows are deleted
    std::vector<std::string> order; // from the option
    std::string time_of_insert;     // orders the rows if the source has nothing better; "": none
    std::chrono::milliseconds max_poll_delay{};
    std::size_t max_row_bytes = 0; // of the payload as text, and of the other fields together
    bool is_sql_edition = false;
    std::chrono::seconds keep_for{}; // 0: rows are not kept at the source
    bool keeps_rows() const { return keep_for.count() > 0; }
    bool operator==(const Plan &) const = default;
};

// Locks the foreign table, and applies the options (JSON) of outbox.adopt(). Throws OptionError, pg::Error.
capture::Adoption examine_foreign_table(Oid table, const std::string &options);

// The source is reached with the user mapping of the table's owner. Throws pg::Error.
Plan make_plan(const capture::Adoption &adoption);

} // namespace outbox::pull
