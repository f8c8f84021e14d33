#include "capture/rule/inheritance.hpp"

#include "pg/extension.hpp"

#include <span>

extern "C" {
#include "access/relation.h"
#include "catalog/pg_inherits.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
}

namespace outbox::capture {

namespace {

bool makes_events(Oid table)
{
    const std::array functions{pg::function_oid("capture"), pg::function_oid("adopted_row")};
    Relation relation = relation_open(table, AccessShareLock);
    const TriggerDesc *triggers = relation->trigdesc;
    const bool found =
        triggers != nullptr &&
        std::ranges::any_of(std::span(triggers->triggers, triggers->numtriggers),
                            [&](const Trigger &trigger) { return std::ranges::count(functions, trigger.tgfoid) > 0; });
    relation_close(relation, AccessShareLock);
    return found;
}

void warn_of(Oid child, Oid parent)
{
    ereport(WARNING, errmsg("rows of table \"%s\" make no events", get_rel_name(child)),
            errdetail("It inherits from \"%s\", but triggers are not inherited.", get_rel_name(parent)),
            errhint("Call outbox.track() or outbox.adopt() for it too."));
}

} // namespace

void warn_of_silent_children(Oid parent)
{
    if (get_rel_relkind(parent) == RELKIND_PARTITIONED_TABLE)
        return;
    ListCell *cell = nullptr;
    foreach (cell, list_delete_first(find_all_inheritors(parent, AccessShareLock, nullptr)))
        if (!makes_events(lfirst_oid(cell)))
            warn_of(lfirst_oid(cell), parent);
}

void warn_if_silent_child(Oid child, Oid parent)
{
    if (makes_events(parent) && !makes_events(child))
        warn_of(child, parent);
}

} // namespace outbox::capture
