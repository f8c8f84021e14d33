// Notices that the server is a copy of another. sql/extension/28_restores.sql pauses its destinations then.
//
// A false pause would stop production, so only evidence counts that no restart, moved volume or failover gives. Each
// finding makes a new mark, which is a random number. A file keeps the mark across a crash, until the server is started
// as a standby. Every tool for failover starts a copied or rewound node in that way.
#pragma once

#include <cstdint>
#include <string>

namespace outbox::pg {
struct SharedArea;
}

namespace outbox::worker {

// The file stores these values.
enum class Evidence : std::uint8_t {
    none,
    backup,         // it has started with backup_label or recovery.signal
    copied_files,   // its data directory is not the one from which it has delivered
    undecided,      // it was a standby, and is held until supervisor/former_primary.hpp has an answer
    living_primary, // that answer
    held_lease,     // see Retry::has_rival
};

pg::SharedArea restore_mark_area();
// Views read the mark and its evidence as settings, which takes no privilege.
void define_restore_settings();

// Call it when shared memory is created: _PG_init() is also reached by "postgres -C", which tools run on a future
// standby.
void find_restore_mark();
// For a keeper. A directory in which none has run may be copied freely, as when a container image brings it.
void remember_data_directory();

// The rest throws pg::Error.
bool is_promotion_undecided();
// primary_conninfo, or what it was when the server started: whoever promotes a standby may remove it first.
std::string former_upstream();
void decide_promotion(bool is_copy);

// From now on, no rival for a lease makes this server a copy.
void note_own_lease();
void note_rival_for_lease();

} // namespace outbox::worker
