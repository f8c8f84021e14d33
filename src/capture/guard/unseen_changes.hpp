// DDL that changes the rows of a tracked table, and fires no trigger: a partition with rows is attached, detached,
// truncated or dropped, or the values of a column are converted. The command then writes one outbox.uncaptured event
// for each such table, so that recipients know that their copies are outdated.
//
// Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// Runs a utility statement, and then writes its events.
void run_and_report_unseen_changes(Node *statement, void (*run)(void *), void *context);

// From the object access hook, while the relation still has its rows.
void note_truncation(Oid relation);
void note_drop(Oid relation);

// In an event trigger: the command has changed values in the rows of `relation`, which the tracked table's events show.
void note_changed_values(Oid tracked, Oid relation);

// In an event trigger: whether ALTER COLUMN ... TYPE has left every value as it was, as a longer varchar does.
bool keeps_values(Oid table, const AlterTableCmd &retyping);

} // namespace outbox::capture
