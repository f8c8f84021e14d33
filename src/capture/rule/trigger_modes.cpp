#include "capture/rule/trigger_modes.hpp"

#include "capture/rule/own_ddl.hpp"
#include "capture/rule/target.hpp"
#include "log/as_owner.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "access/relation.h"
#include "catalog/pg_inherits.h"
#include "commands/trigger.h"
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

bool captures_replicated()
{
    return pg::entry([] {
        bool is_on = false;
        log::as_owner(
            [&] { is_on = !pg::select<>("SELECT FROM outbox.installation WHERE captures_replicated").empty(); });
        return is_on;
    });
}

} // namespace

const char *with_default_mode(const char *command, const char *table, const char *trigger)
{
    return captures_replicated()
               ? psprintf("%s; ALTER TABLE %s ENABLE ALWAYS TRIGGER %s", command, table, quote_identifier(trigger))
               : command;
}

void replace_trigger(const char *command, Oid table, const char *trigger, Disabled disabled)
{
    ListCell *cell = nullptr;
    foreach (cell, find_all_inheritors(table, AccessShareLock, nullptr)) {
        Relation relation = relation_open(lfirst_oid(cell), AccessShareLock);
        const Trigger *found = find_trigger(relation, trigger);
        if (lfirst_oid(cell) == table && (found == nullptr || found->tgenabled == TRIGGER_DISABLED))
            command = with_default_mode(command, qualified_name(relation), trigger);
        if (found != nullptr && (found->tgisclone || lfirst_oid(cell) == table))
            if (const char *clause = clause_of(found->tgenabled, disabled))
                command = psprintf("%s; ALTER TABLE ONLY %s %s TRIGGER %s", command, qualified_name(relation), clause,
                                   quote_identifier(trigger));
        relation_close(relation, NoLock);
    }
    run_own_ddl(command);
}

} // namespace outbox::capture
