// Where a change stands among the other changes of its row. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

// The default value leaves the event where its trigger fired.
struct RowOrder {
    // The change was made by a nested statement, and an earlier change of its row may not have been captured yet.
    bool may_overtake = false;
    CommandId command = FirstCommandId;
    // The command that has since updated or deleted the row version that this change wrote. InvalidCommandId: none.
    CommandId superseded_by = InvalidCommandId;
    // Hashes of the event's entity, and of the one that the row had before an update changed its entity_id. 0: none.
    std::uint64_t entity = 0;
    std::uint64_t former_entity = 0;
    // The row gives up one of these, and no other row can have had it since the command began.
    bool frees_entity = false;
};

} // namespace outbox::capture
