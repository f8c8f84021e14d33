// CREATE OR REPLACE TRIGGER makes a trigger and its copies on partitions fire on origin only, whatever ALTER TABLE had
// set. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

enum class Disabled : std::uint8_t { enable, keep };

// Runs the command, and then restores the modes of the table's trigger of that name.
void replace_trigger(const char *command, Oid table, const char *trigger, Disabled disabled);

} // namespace outbox::capture
