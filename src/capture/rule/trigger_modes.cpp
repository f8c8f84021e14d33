#include "capture/rule/trigger_modes.hpp"

#include "capture/rule/target.hpp"

extern "C" {
#include "access/relation.h"
#include "catalog/pg_inherits.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "utils/builtins.h"
}

namespace outbox::capture {

namespace {

// Null: the trigger keeps the default.
const char *clause_of(char mode, Disabled disabled)
{
    switch (mode) {
    case TRIGGER_FIRES_ALWAYS:
        return "ENABLE ALWAYS";
    case TRIGGER_FIRES_ON_REPLICA:
        return "ENABLE REPLICA";
    case TRIGGER_DISABLED:
        return disabled == Disabled::keep ? "DISABLE" : nullptr;
    default:
        return nullptr;
    }
}

} // namespace

void replace_trigger(const char *command, Oid table, const char *trigger, Disabled disabled)
{
    ListCell *cell = nullptr;
    foreach (cell, find_all_inheritors(table, AccessShareLock, nullptr)) {
        Relation relation = relation_open(lfirst_oid(cell), AccessShareLock);
        const Trigger *found = find_trigger(relation, trigger);
        if (found != nullptr && (found->tgisclone || lfirst_oid(cell) == table))
            if (const char *clause = clause_of(found->tgenabled, disabled))
                command = psprintf("%s; ALTER TABLE ONLY %s %s TRIGGER %s", command, qualified_name(relation), clause,
                                   quote_identifier(trigger));
        relation_close(relation, NoLock);
    }
    SPI_connect();
    if (SPI_execute(command, false, 0) != SPI_OK_UTILITY)
        elog(ERROR, "could not run: %s", command);
    SPI_finish();
}

} // namespace outbox::capture
