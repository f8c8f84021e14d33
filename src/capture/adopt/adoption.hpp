// The options of outbox.adopt(), for a local or a foreign table. C++ regime, inside a transaction.
#pragma once

#include "capture/adopt/backlog.hpp"

namespace outbox::capture {

struct Adoption : Backlog {
    bool is_repeated;                 // the table was adopted before
    std::optional<ColumnMap> earlier; // of that adoption, for a local table
    bool has_pending_status;
    std::array<bool, ColumnMap::field_count> is_named; // in the option "columns", also as null
    std::optional<bool> carry_over;
    std::optional<std::chrono::milliseconds> max_poll_delay; // of a foreign table
    std::optional<std::chrono::seconds> keep_for;            // of the SQL edition's
    const char *credentials_command;                         // of a foreign table, in UTF-8
};

// Applies the options (JSON) to the detected columns, and checks the result. Throws OptionError, pg::Error.
void configure_adoption(Adoption &adoption, const std::string &options);

void warn_of_unmapped_schedule(const Adoption &adoption);
// A call replaces all options, so this names what it has dropped by omission. Both strings are options as JSON.
void warn_of_reset_options(const Adoption &adoption, const std::string &options, const std::string &earlier);

// The column of each field, as a JSON object.
enum class Unmapped : std::uint8_t { omit, null };
std::string describe_columns(const ColumnMap &map, Unmapped unmapped);

} // namespace outbox::capture
