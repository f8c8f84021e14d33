// Whether a capture trigger also fires for replicated changes. CREATE OR REPLACE TRIGGER makes a trigger and its copies
// on partitions fire on origin only, whatever ALTER TABLE had set. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

enum class Disabled : std::uint8_t { enable, keep };

// The command that creates or enables a trigger. After outbox.capture_replicated(), a second command follows that makes
// the trigger fire always. `table` is quoted, and `trigger` is not.
const char *with_default_mode(const char *command, const char *table, const char *trigger);

// Runs the command, and then restores the modes of the table's trigger of that name. A trigger that is
// new, or no longer disabled, gets the default mode.
void replace_trigger(const char *command, Oid table, const char *trigger, Disabled disabled);

} // namespace outbox::capture
