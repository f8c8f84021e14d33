// A lane's place in the log, and what it must remember from one connection to the next.
#pragma once

#include "log/read/progress.hpp"
#include "relay/flow/parked_row.hpp"
#include "relay/flow/tally.hpp"

#include <set>
#include <string>
#include <vector>

namespace outbox::relay {

struct LanePlace {
    log::Progress progress;
    ParkedChanges changes; // what the next record does to parked events
    Tally tally;           // what was settled since the last one
    bool progress_recorded = true;
    // It has passed events whose effects are not committed. If the session ends so, the place must be loaded again.
    bool uncommitted = false;
    bool reconfigured = false;          // the new options may let unroutable events out
    std::vector<log::EventId> in_doubt; // unanswered when the last connection ended. Ascending
    std::set<std::string> warned_of;    // routing keys that no queue took

    // Nothing of it is left to record.
    bool recorded() const { return progress_recorded && changes.empty(); }
};

} // namespace outbox::relay
