// Shows the guards of TimescaleDB and Citus what these extensions do without a command. Server regime.
#pragma once

namespace outbox::capture {

// From _PG_init.
void install_object_hook();

} // namespace outbox::capture
