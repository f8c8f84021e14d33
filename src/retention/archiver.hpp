#pragma once

namespace outbox::relay {

// Starts the archiver of this database (archiver.cpp), which must not run yet. keeper_slot is that of its keeper, which
// must be told when it ends. False: no worker slot is free.
bool start_archiver(int keeper_slot);

} // namespace outbox::relay
