// Notices that the server was restored from a physical backup. relay/store/restore_pause.hpp has what follows from
// that.
//
// A server was restored if it starts with backup_label or recovery.signal, and not as a standby. Every tool for
// failover starts a copied or rewound node as a standby, so no failover counts. Recovery removes both files, so the
// postmaster first writes a mark that survives a crash. Its name keeps it out of base backups, and a start as a standby
// removes it.
#pragma once

namespace outbox::supervisor {

// Sets pg::settings::restore_mark. Call it when shared memory is created: _PG_init() is also reached by "postgres -C",
// which tools run on a future standby.
void find_restore_mark();

} // namespace outbox::supervisor
