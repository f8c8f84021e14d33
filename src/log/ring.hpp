// The ring of slices turns: events are written to the next free slice when the present one has its share, and a full
// one is truncated when nothing keeps it. outbox.turn_due() says the one, outbox.kept_by() the other.
//
// C++ regime, inside a transaction of the caller. Throws pg::Error.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace outbox::log {

// Restores rows of outbox.slice that were deleted, for example by a tool that empties every table.
void repair_ring();

enum class Turn {
    not_due,
    done,
    no_slice_free, // writing goes on where it is
};
Turn turn_ring();

// A slice is released before it is truncated, for the sake of dumps: see outbox.may_release().
//
// Takes back the releases that no longer hold, and returns the full slices that can be released, the oldest first.
std::vector<int> slices_to_release();
// False: it is needed after all, or a transaction still writes to it. Otherwise a snapshot that sees this transaction
// needs neither the slice's events nor its progress records.
bool release_slice(int slice);
// Must run in a later transaction, so that every snapshot from after the stored time sees the release.
void store_release_time(int slice);

// Released slices that nothing keeps, the oldest first.
std::vector<int> truncatable_slices();

// What was known of a slice that nothing kept, before it is locked.
struct SliceLook {
    std::string snapshot;  // pg_current_snapshot(): whose events it had
    std::string unsettled; // relays that lose events of it (max_retained): their ids, as an SQL array
};
// nullopt: something keeps it.
std::optional<SliceLook> look_at_slice(int slice);

// Locks the slice for everybody else until the transaction ends, unless something keeps it after all, or more events or
// relays have come to it since the look: false. Waits some milliseconds for a lock; if somebody holds one for longer,
// that raises lock_not_available.
bool claim_slice(int slice, const SliceLook &before);
// Truncates a claimed slice, with what lanes recorded at its time.
void truncate_slice(int slice);

} // namespace outbox::log
