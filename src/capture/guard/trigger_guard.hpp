// Decides who may create a capture trigger without outbox.track(), as a restore or a schema tool does. A rule's SQL
// runs as the table's owner, so no role with fewer rights may supply it. Server regime.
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
// The same for a trigger that is known to call outbox.capture().
void require_capture_privilege();

// After CREATE TRIGGER, in the event trigger: refuses a rule with SQL unless the table's owner wrote it, and warns
// of one that does not fit its table.
void guard_new_triggers();
// The same for one trigger, which no event trigger reports.
void guard_new_trigger(Oid oid);

} // namespace outbox::capture
