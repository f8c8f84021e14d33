// DDL that changes what existing rows hold, and fires no trigger: a new type, a renamed enum value, and SET
// EXPRESSION. Server regime.
#pragma once

#include "capture/catalog/schema_change.hpp"

namespace outbox::capture {

// In the event trigger on ddl_command_end. Reports the change for each rule that uses such a column
// (unseen_changes.hpp), and refuses to take its "processed_status" from an adopted table.
void guard_changed_values(Node *command);

} // namespace outbox::capture
