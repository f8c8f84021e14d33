#pragma once

namespace outbox::relay {

// Starts the archiver of this database (archiver.cpp). False: no worker slot is free.
bool start_archiver();
bool archiver_runs();
void end_archiver(); // asks it to, if it runs

} // namespace outbox::relay
