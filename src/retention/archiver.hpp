#pragma once

#include <string>

namespace outbox::relay {

// Has the archiver of this database (archiver.cpp) started. `setting` is archive_setting().
void start_archiver(const std::string &setting);
bool archiver_runs();
// Asks it to end if it was started for another setting.
void end_archiver_unless(const std::string &setting);

} // namespace outbox::relay
