// Where the events of a slice go before it is truncated, and how far they have come: outbox.archive and
// outbox.archiving (C++ regime, inside a transaction).
#pragma once

#include "log/event.hpp"

#include <optional>
#include <string>
#include <vector>

namespace outbox::relay {

// One of the two is set.
struct Archive {
    std::string table;   // quoted, with its schema: one whose columns are named like those of outbox.event
    std::string columns; // of the table: those that the log has, too, as a list
    std::string command; // of the shell: it reads a JSON object per line
    bool operator==(const Archive &) const = default;
};

// What outbox.archive_to() has set, and until the transaction ends nobody sets another; nullopt: nothing. Throws
// OptionError if it cannot work any more, pg::Error.
std::optional<Archive> load_archive();

// A slice on its way into the archive.
struct ArchiveTask {
    int slice;
    log::EventId last;   // archived so far
    std::int64_t events; // their number
};

// The oldest slice that nothing but the archive keeps, unless a failure is too fresh to try again. Passes over those in
// `busy`. A restored or copied archive has none until it is resumed.
std::optional<ArchiveTask> next_archive_task(const std::vector<int> &busy = {});

// Another setting of outbox.archive_to() is another text; empty: none.
std::string archive_setting();

void record_archive_start(int slice);
// safely: the archive has them, so its failures are over.
void record_archived(const ArchiveTask &task, bool safely);
void record_archive_end(int slice);
// It is tried again after a while, which doubles from a second up to 5 minutes.
void record_archive_failure(int slice, const std::string &error);

} // namespace outbox::relay
