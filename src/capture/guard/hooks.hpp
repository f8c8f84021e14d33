// What capture does before a utility statement runs.
#pragma once

namespace outbox::capture {

// Shows the guards of TimescaleDB and Citus what these extensions do without a command.

// From _PG_init.
void install_object_hook();

void install_ddl_hook();

} // namespace outbox::capture
