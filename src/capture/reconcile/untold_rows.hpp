// The second part of outbox.reconcile(): rows that say that they were changed, and of which the log does not tell that.
// Server regime.
#pragma once

#include "capture/reconcile/reconciliation.hpp"

namespace outbox::capture {

// Which rows are looked at: by the columns that say when they were changed and created.
struct ChangedRows {
    TimestampTz since;
    const char *updated_at; // SQL expressions of type timestamptz over alias t
    const char *created_at; // null: not known
    const char *joins;      // that updated_at refers to
};

// Raises undefined_column and datatype_mismatch. created_at null: the column of that name, if there is one.
ChangedRows changed_rows(Relation table, TimestampTz since, const char *updated_at, const char *created_at);

// Makes a row count as changed when a row of its lists is, by their own column of this name if they have one.
void add_list_changes(ChangedRows *rows, const Rule &rule, const EntityPlan &entity, const char *updated_at);

// Returns how many events it has emitted.
std::int64_t reconcile_changed_rows(Reconciliation *run, const ChangedRows &rows);

} // namespace outbox::capture
