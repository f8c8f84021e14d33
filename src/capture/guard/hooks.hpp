// The hooks through which the guards see DDL that no event trigger reports in time. A command never runs while queued
// events depend on what it changes: the utility hook writes them first, and takes the locks of entity_locks.hpp. The
// object access hook shows the guards of TimescaleDB and Citus what these extensions do without a command. Server
// regime.
#pragma once

namespace outbox::capture {

// From _PG_init.
void install_object_hook();
void install_ddl_hook();

} // namespace outbox::capture
