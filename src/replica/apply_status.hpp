// What outbox.problems() must know of subscriptions, but PostgreSQL does not keep: the last error of each worker, which
// it only logs, and how late changes are applied. Hooks write both into shared memory. Server regime.
#pragma once

#include "pg/shared_area.hpp"

extern "C" {
#include "datatype/timestamp.h"
}

namespace outbox::replica {

struct ApplyError {
    Oid subscription; // InvalidOid: the entry is free
    Oid table;        // whose initial copy has failed; InvalidOid: the error is the apply worker's
    int sqlstate;
    bool may_quote_row;
    TimestampTz since; // of the first error since the last commit
    TimestampTz last_at;
    std::array<char, 512> message;
};

// The result of comparing this server with the source (replica_sql.cpp). An empty text means that all is well.
struct SourceReport {
    TimestampTz made_at; // 0: never
    bool has_lost_slot;
    std::array<char, 1024> missing_columns; // the statements that add them
    std::array<char, 256> unpublished_table;
    std::array<char, 512> other_type;
    std::array<char, 4096> gaps; // several texts, each with its terminator; an empty one ends them
};

struct SubscriptionStatus {
    Oid subscription;         // InvalidOid: the entry is free
    TimestampTz committed_at; // at the source, of the last transaction that was applied
    TimestampTz applied_at;
    SourceReport report;
    TimestampTz position_checked_at; // when the source's position was last compared with the subscription's
    TimestampTz rewound_at;          // when it was first found to be behind; 0: never
};

// Beyond these numbers, the entry that is longest unchanged is forgotten.
using ApplyErrors = std::array<ApplyError, 32>;
using SubscriptionStatuses = std::array<SubscriptionStatus, 32>;

pg::SharedArea apply_status_area();
void install_apply_hooks();

// Of all subscriptions, including the free entries.
void copy_apply_errors(ApplyErrors *errors);
SubscriptionStatus status_of(Oid subscription);
void store_report(Oid subscription, const SourceReport &report);
void store_position_check(Oid subscription, bool is_behind);

} // namespace outbox::replica
