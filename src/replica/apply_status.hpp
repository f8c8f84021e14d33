// The last error of each subscription's workers. PostgreSQL only logs and counts these errors, and the worker exits, so
// a hook keeps them in shared memory for outbox.problems(). Server regime.
#pragma once

#include "pg/shared_area.hpp"

extern "C" {
#include "datatype/timestamp.h"
}

namespace outbox::replica {

// What the source says about an error (source_diagnosis.hpp).
struct Diagnosis {
    TimestampTz made_at; // 0: the source was not asked
    bool has_lost_slot;
    std::array<char, 1024> advice;
};

struct ApplyError {
    Oid database;
    Oid subscription; // InvalidOid: the entry is free
    Oid table;        // whose initial copy has failed; InvalidOid: the error is the apply worker's
    int sqlstate;
    bool may_quote_row;
    TimestampTz since; // of the first error since the last commit
    TimestampTz last_at;
    std::array<char, 512> message;
    Diagnosis diagnosis;
};

// With more failing workers, the oldest error is forgotten.
using ApplyErrors = std::array<ApplyError, 32>;

pg::SharedArea apply_errors_area();
void install_apply_hooks();

// Of all databases, including the free entries.
void copy_apply_errors(ApplyErrors *errors);
// Stores the diagnosis of this error, unless the worker has had another one meanwhile.
void store_diagnosis(const ApplyError &error);

} // namespace outbox::replica
