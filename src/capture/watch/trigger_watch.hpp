// Notices that a command drops, replaces, renames or disables a trigger that captures changes. Schema tools do that to
// the triggers that their model lacks.
//
// The command is never refused: pg_restore --clean and some migrations drop a trigger and create it again, often in
// another transaction. It gets a warning, and the loss is recorded (lost_triggers.hpp) until the trigger is back.
//
// An event trigger runs too late to see which function and rule a trigger had. So an object access hook notes that
// during the command, and the event trigger compares the notes with what is left.
//
// Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

// From _PG_init.
void install_trigger_watch();

// In any event trigger.
void report_lost_triggers();

// After a table was renamed or moved. Records its former name, if this trigger captures it (vacated_names.hpp).
void report_former_name(Oid table, Oid trigger, const char *schema, const char *name);

} // namespace outbox::capture
