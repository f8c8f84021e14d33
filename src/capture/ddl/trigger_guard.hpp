// Who may create a capture trigger. Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/parsenodes.h"
}

namespace outbox::capture {

// Before CREATE TRIGGER. The server requires EXECUTE on outbox.capture() to copy a trigger to a new partition, so
// PUBLIC has that privilege. A new trigger can publish any event, and takes more: a grant of outbox.capture() to the
// role, or EXECUTE on outbox.track().
void require_capture_privilege(const CreateTrigStmt &statement);

// After CREATE TRIGGER, in the event trigger: refuses a rule with SQL unless the table's owner wrote it, and warns
// of one that does not fit its table.
void guard_new_triggers();

} // namespace outbox::capture
