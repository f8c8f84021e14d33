// Recognizes the rows that a parallel pg_restore loads into a partition. Server regime.
//
// A restore normally loads a table before it creates its triggers. But in an archive, the trigger of a partitioned
// table does not depend on the data of its partitions, so with --jobs it may come first. A job begins by truncating a
// table that the same restore has created. That tells its rows from those of --data-only, which are changes like any
// others.
#pragma once

#include "pg/compat.hpp"

extern "C" {
#include "commands/trigger.h"
#include "miscadmin.h"
#include "utils/guc.h"
}

namespace outbox::capture {

// Any client can call itself pg_restore, so only an owner is believed, who could also disable the trigger.
inline bool is_restored_row(const TriggerData &call)
{
    return call.tg_trigger->tgisclone && pg::compat::has_new_storage(call.tg_relation) &&
           TRIGGER_FIRED_BY_INSERT(call.tg_event) && strcmp(application_name, "pg_restore") == 0 &&
           pg::compat::owns_table(RelationGetRelid(call.tg_relation), GetOuterUserId());
}

} // namespace outbox::capture
