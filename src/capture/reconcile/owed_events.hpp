// What outbox.capture_failure holds of a table: the events that are owed, one for each row, however often its changes
// failed. Server regime; needs an SPI connection.
#pragma once

#include "log/event.hpp"
#include "pg/postgres.hpp"

extern "C" {
#include "utils/jsonb.h"
}

namespace outbox::capture {

struct OwedEvent {
    Datum failures; // bigint[]: ids, ascending
    log::EventId last;
    bool inserted;     // the INSERT of the row is among them
    bool only_deleted; // nothing else is
};

// Locks the failures of the table and its partitions: two calls never emit the same. In the order of the first
// failures.
OwedEvent *read_owed_events(Oid table, int *count);

// What the last failure says the row holds; null: nothing could be read.
Jsonb *row_data_of(const OwedEvent &owed);

void forget(const OwedEvent &owed);

// It failed again.
void note_error(const OwedEvent &owed, const ErrorData &error);

// Deletes the failures of a table and returns their number.
std::uint64_t forget_table(Oid table);

// Renames a column in the recorded rows of a table and its partitions. Opens its own SPI connection.
void rename_in_failures(Oid table, const char *column, const char *new_name);

} // namespace outbox::capture
