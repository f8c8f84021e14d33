#include "capture/watch/trigger_watch.hpp"

#include "capture/adopt/column_map.hpp"
#include "capture/lists/list_table.hpp"
#include "capture/rule/citus.hpp"
#include "capture/rule/hypertable.hpp"
#include "capture/rule/target.hpp"
#include "capture/watch/lost_triggers.hpp"
#include "capture/catalog/own_commands.hpp"
#include "capture/watch/vacated_names.hpp"
#include "pg/before_commit.hpp"
#include "pg/extension.hpp"
#include "pg/table_owner.hpp"
#include "pg/transaction_list.hpp"

extern "C" {
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/objectaccess.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_trigger.h"
#include "commands/comment.h"
#include "commands/trigger.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// Who has created a trigger. A manual one has a name that outbox.track() and outbox.adopt() do not use.
enum class Origin : std::uint8_t { track, list, adopt, manual };

// A trigger as it was before a command touched it.
struct Note {
    Oid trigger;
    Oid table;
    Oid function;
    Oid list_parent;
    int type;
    NameData name;
    const char *rule; // null: its function takes none
    const char *comment;
    bool has_filter; // WHEN, or UPDATE OF
    bool is_disabled;
    bool is_checked;
    std::optional<VacatedName> vacated; // if the table is dropped too
};

object_access_hook_type previous_hook;
pg::TransactionList<Note> notes;

// Empty if the trigger has some other function.
std::optional<Origin> origin_of(const Note &note)
{
    const std::string_view name = NameStr(note.name);
    if (note.function == pg::function_oid("capture"))
        return name == row_trigger_name || name == truncate_trigger_name ? Origin::track : Origin::manual;
    if (note.function == pg::function_oid("adopted_row"))
        return name == adopt_trigger_name || name == mark_trigger_name ? Origin::adopt : Origin::manual;
    if (note.function == pg::function_oid(list_trigger_function))
        return Origin::list;
    return std::nullopt;
}

// Empty if there is no such trigger. The copy on a partition counts as none, because it follows its original.
std::optional<Note> read_trigger(Oid trigger)
{
    std::optional<Note> note;
    Relation catalog = table_open(TriggerRelationId, AccessShareLock);
    HeapTuple tuple = get_catalog_object_by_oid(catalog, Anum_pg_trigger_oid, trigger);
    const auto *form = HeapTupleIsValid(tuple) ? reinterpret_cast<Form_pg_trigger>(GETSTRUCT(tuple)) : nullptr;
    if (form != nullptr && !OidIsValid(form->tgparentid)) {
        note = Note{trigger, form->tgrelid, form->tgfoid, form->tgconstrrelid, form->tgtype, form->tgname};
        note->has_filter =
            form->tgattr.dim1 > 0 || !heap_attisnull(tuple, Anum_pg_trigger_tgqual, RelationGetDescr(catalog));
        note->is_disabled = form->tgenabled == TRIGGER_DISABLED;
        bool is_null = false;
        if (form->tgnargs == 1 && form->tgfoid == pg::function_oid("capture"))
            note->rule =
                TextDatumGetCString(heap_getattr(tuple, Anum_pg_trigger_tgargs, RelationGetDescr(catalog), &is_null));
    }
    table_close(catalog, AccessShareLock);
    return note;
}

// The triggers of a chunk, of a shard, and of a table on a Citus worker are copies, whose original is reported instead.
// Citus can also make a table the shard of a new one, and then renames its triggers.
bool follows_original(const Note &note)
{
    const std::optional<Note> now = read_trigger(note.trigger);
    return OidIsValid(hypertable_of(note.table)) || is_shard_trigger(note.table, NameStr((now ? *now : note).name)) ||
           (is_citus_worker() && citus_kind(note.table) != CitusKind::none);
}

// What the trigger's table leaves behind when it loses its current name. Empty for the second trigger of a pair.
std::optional<VacatedName> name_left_by(const Note &note)
{
    const std::optional<Origin> origin = origin_of(note);
    const char *schema = get_namespace_name(get_rel_namespace(note.table));
    const char *name = get_rel_name(note.table);
    if (!origin || schema == nullptr || name == nullptr || !TRIGGER_FOR_ROW(note.type) ||
        !TRIGGER_FOR_AFTER(note.type) || get_rel_persistence(note.table) == RELPERSISTENCE_TEMP ||
        follows_original(note))
        return std::nullopt;
    return VacatedName{.schema = MemoryContextStrdup(TopTransactionContext, schema),
                       .name = MemoryContextStrdup(TopTransactionContext, name),
                       .is_list = origin == Origin::list,
                       .source = origin == Origin::list ? note.list_parent : note.table,
                       .owner = pg::table_owner(note.table),
                       .rule = origin == Origin::track ? note.rule : nullptr,
                       .comment = note.comment};
}

// The server's own drops, such as those of DETACH PARTITION, fire no event trigger.
bool may_remove(ObjectAccessType access, const void *argument)
{
    if (access == OAT_DROP)
        return (static_cast<const ObjectAccessDrop *>(argument)->dropflags & PERFORM_DELETION_INTERNAL) == 0;
    return access == OAT_POST_CREATE || access == OAT_POST_ALTER;
}

// After CREATE OR REPLACE or ALTER, the catalog snapshot still shows the old version of the trigger here.
void on_object_access(ObjectAccessType access, Oid catalog, Oid object, int part, void *argument)
{
    if (previous_hook != nullptr)
        previous_hook(access, catalog, object, part, argument);
    if (catalog != TriggerRelationId || in_own_command || !may_remove(access, argument))
        return;
    if (std::optional<Note> note = read_trigger(object); note && origin_of(*note)) {
        if (note->rule != nullptr)
            note->rule = MemoryContextStrdup(TopTransactionContext, note->rule);
        if (const char *comment = GetComment(object, TriggerRelationId, 0))
            note->comment = MemoryContextStrdup(TopTransactionContext, comment);
        if (access == OAT_DROP)
            note->vacated = name_left_by(*note);
        notes.add(*note);
    }
}

// What the command has done to the trigger; null: no harm. Only track() and adopt() find their triggers by name.
const char *fate_of(const Note &note, Origin origin)
{
    const std::optional<Note> now = read_trigger(note.trigger);
    if (!now)
        return "dropped";
    const bool fires_less = (note.type & ~now->type) != 0 || (now->has_filter && !note.has_filter);
    if (now->function != note.function || (fires_less && origin != Origin::manual))
        return "replaced";
    const bool needs_name = origin == Origin::track || origin == Origin::adopt;
    return needs_name && strcmp(NameStr(now->name), NameStr(note.name)) != 0 ? "renamed" : nullptr;
}

// The table whose events depend on the trigger. InvalidOid: the table has been dropped, or no list is left.
Oid source_of_events(const Note &note, Origin origin)
{
    if (get_rel_name(note.table) == nullptr)
        return InvalidOid;
    if (origin != Origin::list)
        return note.table;
    if (OidIsValid(note.list_parent))
        return get_rel_name(note.list_parent) != nullptr ? note.list_parent : InvalidOid;
    // All lists in a table share its trigger for TRUNCATE.
    Relation table = relation_open(note.table, AccessShareLock);
    const List *triggers = list_triggers(table);
    relation_close(table, AccessShareLock);
    return triggers != NIL ? static_cast<Trigger *>(linitial(triggers))->tgconstrrelid : InvalidOid;
}

const char *repair_hint(Origin origin, Oid source)
{
    const char *table = quote_literal_cstr(
        quote_qualified_identifier(get_namespace_name(get_rel_namespace(source)), get_rel_name(source)));
    switch (origin) {
    case Origin::track:
        return psprintf("Restore it with SELECT outbox.alter_rule(%s, '{}') and recover missed changes with "
                        "outbox.reconcile(), or end capture with outbox.untrack().",
                        table);
    case Origin::list:
        return psprintf("Restore it with SELECT outbox.alter_rule(%s, '{}') and recover missed changes with "
                        "outbox.reconcile(), or remove the list from that rule.",
                        table);
    case Origin::adopt:
        return "Rows that are inserted meanwhile make no events, but may be marked as sent. Make those pending, and "
               "call outbox.adopt() again with its options and \"carry_over\": true. Or end the adoption with "
               "outbox.untrack().";
    case Origin::manual:
        break;
    }
    return "If that is not intended, create the trigger again, and recover missed changes with outbox.reconcile(). "
           "outbox.health() does not report a manual trigger.";
}

// What has become of the trigger would be in the way of a new one.
const char *hint_for(const Note &note, Origin origin, Oid source)
{
    const std::optional<Note> now = read_trigger(note.trigger);
    if (now && strcmp(NameStr(now->name), NameStr(note.name)) != 0)
        return psprintf("Rename it to \"%s\" again.", NameStr(note.name));
    return psprintf("%s%s", now ? "First drop or rename the new trigger. " : "", repair_hint(origin, source));
}

bool has_become_disabled(const Note &note)
{
    const std::optional<Note> now = note.is_disabled ? std::nullopt : read_trigger(note.trigger);
    return now && now->is_disabled && !follows_original(note);
}

// A transaction that enables its triggers again has kept out all other writers, and gets no warning.
void warn_of_disabled_triggers()
{
    List *tables = NIL;
    for (int i = 0; i < notes.size(); i++) {
        const Note &note = notes.at(i);
        if (list_member_oid(tables, note.table) || !has_become_disabled(note))
            continue;
        tables = lappend_oid(tables, note.table);
        ereport(
            WARNING,
            errmsg("capture trigger \"%s\" of table \"%s\" is disabled", NameStr(note.name), get_rel_name(note.table)),
            errhint("%s", origin_of(note) == Origin::adopt
                              ? "Enable it again before the next insert."
                              : "After you enable it again, recover missed changes with outbox.reconcile()."));
    }
}

void report(const Note &note, Origin origin)
{
    if (note.vacated && get_rel_name(note.table) == nullptr)
        record_vacated_name(*note.vacated);
    if (has_become_disabled(note) && !pg::is_restoring())
        pg::before_commit(warn_of_disabled_triggers);
    const Oid source = source_of_events(note, origin);
    const char *fate = OidIsValid(source) ? fate_of(note, origin) : nullptr;
    if (fate == nullptr || follows_original(note))
        return;
    // The triggers of a list need no record, because outbox.health() compares them with the rule.
    if (origin == Origin::track || origin == Origin::adopt)
        record_lost_trigger(note.table, NameStr(note.name), note.rule, note.comment);
    // A restore drops only the triggers that it is about to create.
    if (pg::is_restoring())
        return;
    ereport(WARNING,
            errmsg("capture trigger \"%s\" of table \"%s\" was %s", NameStr(note.name), get_rel_name(note.table), fate),
            errdetail("Until it is restored, changes of the table may make no events, or fail."),
            errhint("%s", hint_for(note, origin, source)));
}

} // namespace

void install_trigger_watch()
{
    previous_hook = std::exchange(object_access_hook, on_object_access);
}

void report_lost_triggers()
{
    for (int i = 0; i < notes.size(); i++) {
        Note &note = notes.at(i);
        // A note of a command that failed may still be waiting when untrack() drops its trigger.
        if (std::exchange(note.is_checked, true) || in_own_command)
            continue;
        if (const std::optional<Origin> origin = origin_of(note))
            report(note, *origin);
    }
}

void report_former_name(Oid table, Oid trigger, const char *schema, const char *name)
{
    const std::optional<Note> note = read_trigger(trigger);
    if (std::optional<VacatedName> vacated = note && note->table == table ? name_left_by(*note) : std::nullopt) {
        vacated->schema = schema;
        vacated->name = name;
        vacated->comment = GetComment(trigger, TriggerRelationId, 0);
        record_vacated_name(*vacated);
    }
}

} // namespace outbox::capture
