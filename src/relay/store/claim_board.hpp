// What each lane has claimed, in shared memory: a RecentReads per worker slot, beside its entries in the registry and
// in the statistics. A lane writes once for each chunk that it reads.
#pragma once

#include "pg/shared_area.hpp"
#include "relay/flow/recent_reads.hpp"

namespace outbox::relay {

pg::SharedArea claim_board_area();

// From the lane in that slot: the events that it has read. As RecentReads::add, now.
void show_claims(int slot, log::EventId first, log::EventId last, const log::Snapshot &visible, bool again);
void show_no_claims(int slot);

// Another lane has the slot from now on.
// Under the registry's lock.
void clear_claims(int slot);

// Of a lane of this database, which need not run.
std::unique_ptr<RecentReads> read_claims(int relay_id, int lane);

} // namespace outbox::relay
