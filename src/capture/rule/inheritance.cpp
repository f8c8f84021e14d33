#include "capture/rule/inheritance.hpp"

#include "capture/rule/hypertable.hpp"
#include "pg/extension.hpp"

#include <span>

extern "C" {
#include "access/genam.h"
#include "access/relation.h"
#include "access/tableam.h"
#include "catalog/pg_inherits.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/rel.h"
}

namespace outbox::capture {

namespace {

bool makes_events(Oid table)
{
    return has_trigger_of(table, "capture") || has_trigger_of(table, "adopted_row");
}

// The name of any child. Null: there is none.
const char *name_of_child(Oid parent)
{
    const List *children = find_inheritance_children(parent, NoLock);
    return children != NIL ? get_rel_name(linitial_oid(children)) : nullptr;
}

void warn_of(Oid child, Oid parent)
{
    const bool can_track =
        get_rel_relkind(child) != RELKIND_FOREIGN_TABLE && get_rel_persistence(child) != RELPERSISTENCE_TEMP;
    ereport(
        WARNING, errmsg("rows of table \"%s\" make no events", get_rel_name(child)),
        errdetail("It inherits from \"%s\", but triggers are not inherited.", get_rel_name(parent)),
        can_track
            ? errhint(
                  "Call outbox.track() or outbox.adopt() for it too. Repeat the parent's rule, if that hides columns.")
            : errhint("A temporary or foreign table cannot be tracked. Write its events with outbox.emit()."));
}

constexpr const char *list_hint = "Use a partitioned table, or read the rows with a query in \"enrich\".";

} // namespace

bool has_trigger_of(Oid table, const char *function_name)
{
    const Oid function = pg::function_oid(function_name);
    Relation relation = relation_open(table, AccessShareLock);
    const TriggerDesc *triggers = relation->trigdesc;
    const bool found = triggers != nullptr && std::ranges::count(std::span(triggers->triggers, triggers->numtriggers),
                                                                 function, &Trigger::tgfoid) > 0;
    relation_close(relation, AccessShareLock);
    return found;
}

bool captures_children(Oid table)
{
    return get_rel_relkind(table) == RELKIND_PARTITIONED_TABLE || is_hypertable(table);
}

bool has_rows(Oid table)
{
    bool found = false;
    ListCell *cell = nullptr;
    foreach (cell, captured_tables(table)) {
        Relation part = found ? nullptr : try_relation_open(lfirst_oid(cell), AccessShareLock);
        if (part == nullptr)
            continue;
        if (part->rd_tableam != GetHeapamTableAmRoutine()) {
            found = part->rd_rel->relkind != RELKIND_PARTITIONED_TABLE;
        } else {
            ::Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
            SysScanDesc scan = systable_beginscan(part, InvalidOid, false, snapshot, 0, nullptr);
            found = HeapTupleIsValid(systable_getnext(scan));
            systable_endscan(scan);
            UnregisterSnapshot(snapshot);
        }
        relation_close(part, AccessShareLock);
    }
    return found;
}

List *captured_tables(Oid table)
{
    return captures_children(table) ? find_all_inheritors(table, AccessShareLock, nullptr) : lappend_oid(NIL, table);
}

void warn_of_silent_children(Oid parent)
{
    if (captures_children(parent))
        return;
    ListCell *cell = nullptr;
    foreach (cell, list_delete_first(find_all_inheritors(parent, AccessShareLock, nullptr)))
        if (!makes_events(lfirst_oid(cell)))
            warn_of(lfirst_oid(cell), parent);
}

void warn_if_silent_child(Oid child, Oid parent)
{
    if (captures_children(parent))
        return;
    if (makes_events(parent) && !makes_events(child))
        warn_of(child, parent);
    if (has_trigger_of(parent, "capture_list"))
        ereport(
            WARNING,
            errmsg("lists in table \"%s\" omit the rows of table \"%s\"", get_rel_name(parent), get_rel_name(child)),
            errdetail("A list does not read inheritance children."), errhint("%s", list_hint));
}

void warn_of_unread_children(Oid parent, const char *function)
{
    if (const char *child = captures_children(parent) ? nullptr : name_of_child(parent))
        ereport(WARNING, errmsg("%s does not read the children of table \"%s\"", function, get_rel_name(parent)),
                errdetail("Table \"%s\" inherits from it, but does not share its rule.", child),
                errhint("Track each child, and call %s for it too.", function));
}

void warn_of_unlisted_children(Oid parent, const char *list)
{
    if (const char *child = get_rel_relkind(parent) == RELKIND_PARTITIONED_TABLE ? nullptr : name_of_child(parent))
        ereport(WARNING, errmsg("list \"%s\" omits the children of table \"%s\"", list, get_rel_name(parent)),
                errdetail("Table \"%s\" inherits from it, but a list does not read inheritance children.", child),
                errhint("%s", list_hint));
}

} // namespace outbox::capture
