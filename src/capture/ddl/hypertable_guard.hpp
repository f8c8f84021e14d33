// Guards what TimescaleDB does to tables with our triggers. It creates triggers, moves rows and drops chunks by calling
// the server's functions directly, so neither the utility hook nor an event trigger sees it. The object access hook
// does. Server regime.
#pragma once

namespace outbox::capture {

// From _PG_init.
void install_hypertable_guard();

} // namespace outbox::capture
