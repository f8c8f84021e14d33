// outbox.guard_rules(): the event triggers that keep rules working through DDL.
//
// A rule names columns by their names, so it is edited when one is renamed or dropped (rule_edit.hpp). A rule that may
// depend on the change is then compiled. If the change broke it, the command is refused while its author is there to
// read why. A rule that was broken before does not block a command, which may be the fix.
//
// It also guards new triggers (trigger_guard.hpp) and the schemas of a rule's search_path (schema_guard.hpp), and keeps
// outbox.capture_failure and outbox.pull in step with their tables.
//
// Server regime.
#include "capture/watch/vacated_names.hpp"
#include "capture/catalog/rule_names.hpp"
#include "capture/adopt/adopt.hpp"
#include "capture/guard/citus_guard.hpp"
#include "capture/migration/changed_values.hpp"
#include "capture/migration/contract_guard.hpp"
#include "capture/catalog/ddl_report.hpp"
#include "capture/migration/deferred_list_checks.hpp"
#include "capture/migration/deferred_renames.hpp"
#include "capture/migration/list_edit.hpp"
#include "capture/catalog/list_triggers.hpp"
#include "capture/guard/meaning_guard.hpp"
#include "capture/guard/safe_defaults.hpp"
#include "capture/guard/unseen_changes.hpp"
#include "capture/advice/rule_advice.hpp"
#include "capture/catalog/rule_dependency.hpp"
#include "capture/migration/rule_edit.hpp"
#include "capture/migration/schema_guard.hpp"
#include "capture/guard/trigger_guard.hpp"
#include "capture/migration/former_names.hpp"
#include "capture/migration/hidden_columns.hpp"
#include "capture/reconcile/owed_events.hpp"
#include "capture/watch/lost_triggers.hpp"
#include "capture/catalog/own_tables.hpp"
#include "capture/watch/trigger_watch.hpp"
#include "log/log_owner.hpp"
#include "pg/extension.hpp"
#include "pg/pending_update.hpp"
#include "pg/query.hpp"

extern "C" {
#include "commands/event_trigger.h"
#include "executor/spi.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

using Kind = SchemaChange::Kind;

// Whether the change can be why a rule does not work. Of all but a new type the errors are known: any other was there
// before.
bool can_cause(const SchemaChange &change, const ErrorData &error)
{
    const int code = error.sqlerrcode;
    const bool name_is_taken = code == ERRCODE_DUPLICATE_COLUMN || code == ERRCODE_AMBIGUOUS_COLUMN;
    switch (change.kind) {
    case Kind::column_added:
        return name_is_taken;
    case Kind::column_dropped: // also: the key is gone, or no column is left
    case Kind::column_renamed:
        return name_is_taken || code == ERRCODE_UNDEFINED_COLUMN || code == ERRCODE_INVALID_TABLE_DEFINITION ||
               code == ERRCODE_INVALID_PARAMETER_VALUE;
    case Kind::object_gone:
        return code == ERRCODE_UNDEFINED_TABLE ||
               (code == ERRCODE_UNDEFINED_FUNCTION && get_rel_name(change.object) == nullptr);
    case Kind::value_renamed:
        return code == ERRCODE_INVALID_TEXT_REPRESENTATION;
    case Kind::column_retyped:
        break;
    }
    return true;
}

bool has_named_columns(const Rule &rule)
{
    ColumnKey keys[column_key_count];
    const int count = column_keys(rule, keys);
    for (int key = 0; key < count; key++)
        for (int i = 0; i < keys[key].count; i++)
            if (get_attnum(rule.table, keys[key].columns[i]) == InvalidAttrNumber)
                return false;
    return true;
}

// Returns true if the rule changed. A column that is dropped and added in one command stays in the rule.
bool follow(StoredRule *stored, const SchemaChange &change, const Meaning *meaning)
{
    const bool own = change.object == stored->rule.table;
    if (own && change.kind == Kind::column_dropped && stored->rule.soft_delete.has(change.name))
        note_changed_values(change.object, change.object); // the soft-deleted rows are back
    if (change.kind == Kind::column_dropped)
        return own && get_attnum(change.object, change.name) == InvalidAttrNumber &&
               drop_from_keys(stored, change.name);
    if (own && change.renames_relation() && sql_dependency(stored->rule, change) != Dependency::none)
        return rename_in_sql(stored, change);
    if (change.kind != Kind::column_renamed)
        return false;
    refuse_rename_of_removed_member(*stored, change);
    if (own && stored->rule.on_failure.is("record"))
        rename_in_failures(change.object, change.name, change.new_name);
    const bool in_keys = own && rename_in_keys(&stored->rule, change.name, change.new_name);
    const bool bound = meaning != nullptr && rename_bound_column(&stored->rule, meaning->bindings, change);
    return (sql_dependency(stored->rule, change) != Dependency::none && rename_in_sql(stored, change)) || bound ||
           in_keys;
}

// Dropping or moving another relation or a function only warns, because its replacement usually follows. So does any
// change to another table if the rule records its failures. Returns false after a warning.
bool check(StoredRule stored, const SchemaChange &change, bool command_alters_columns, Meaning *meaning)
{
    Rule &rule = stored.rule;
    const ListRule *list = find_affected_list(rule, change);
    Dependency dependency = sql_dependency(rule, change);
    if (list != nullptr && !change.renames_relation())
        dependency = change.kind == Kind::object_gone ? Dependency::other : Dependency::own;
    if (dependency == Dependency::other && change.renames_relation()) {
        follow_at_commit(stored);
        if (meaning != nullptr)
            meaning->waits_for_commit = true;
        return true;
    }
    if (dependency == Dependency::none) {
        if (change.kind != Kind::column_dropped || change.object != rule.table)
            return true;
        rule.remove_queries();
        rule.lists = {};
    }
    const ErrorData *error = has_named_columns(rule) ? try_rule(stored) : nullptr;
    if (error == nullptr || !can_cause(change, *error))
        return true;
    const char *table = get_rel_name(rule.table);
    const char *detail = psprintf("Trigger \"%s\" would raise: %s.", stored.trigger.tgname, error->message);
    if (list != nullptr && error->sqlerrcode == ERRCODE_DATATYPE_MISMATCH) {
        check_key_types_at_commit(rule);
        return true;
    }
    if (list != nullptr)
        detail = psprintf("%s The change affects list \"%s\", which reads table \"%s\".", detail, list->name,
                          list->table.text());
    if (dependency != Dependency::other || (command_alters_columns && rule.on_failure.is("block")))
        ereport(
            ERROR, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
            errmsg("this change would break the rule of table \"%s\"", table), errdetail("%s", detail),
            errhint("%s%s", hint_for(stored),
                    change.kind == Kind::value_renamed
                        ? " A rule cannot name the new value yet. In one transaction, remove the SQL that names the "
                          "old one, rename it, and put the SQL back."
                        : ""));
    ereport(WARNING, errmsg("this change breaks the rule of table \"%s\"", table), errdetail("%s", detail),
            errhint("Restore what the rule reads, or change the rule, before the next write to the table."));
    return false;
}

bool hide_new_secrets(StoredRule *stored, List *changes)
{
    Value added{};
    bool alters_table = false;
    ListCell *cell = nullptr;
    foreach (cell, changes) {
        const auto &change = *static_cast<SchemaChange *>(lfirst(cell));
        if (change.object != stored->rule.table || change.kind == Kind::column_dropped)
            continue;
        alters_table |= change.is_of_column() || change.renames_relation(); // the table's name counts too
        if (change.is_of_column() && change.kind != Kind::column_retyped)
            added = added.with(change.new_name != nullptr ? change.new_name : change.name);
    }
    return alters_table && hide_secrets(stored, added);
}

void guard(List *changes)
{
    if (changes == NIL)
        return;
    const auto &first = *static_cast<SchemaChange *>(linitial(changes));
    const bool alters_columns = first.is_of_column(); // columns come first
    ListCell *rule = nullptr;
    ListCell *change = nullptr;
    foreach (rule, rules_near(changes)) {
        auto *stored = static_cast<StoredRule *>(lfirst(rule));
        Meaning *meaning = recorded_meaning(*stored);
        const std::size_t list_count = stored->rule.lists.size();
        foreach (change, changes)
            remember_former_name(*stored, *static_cast<SchemaChange *>(lfirst(change)));
        foreach (change, changes)
            remember_hidden_column(*stored, *static_cast<SchemaChange *>(lfirst(change)));
        bool edited = false;
        foreach (change, changes)
            edited |= follow_in_lists(&stored->rule, *static_cast<SchemaChange *>(lfirst(change)));
        foreach (change, changes)
            edited |= follow(stored, *static_cast<SchemaChange *>(lfirst(change)), meaning);
        foreach (change, changes)
            edited |= hide_replacement(stored, *static_cast<SchemaChange *>(lfirst(change)));
        edited |= hide_new_secrets(stored, changes);
        foreach (change, changes)
            if (!check(*stored, *static_cast<SchemaChange *>(lfirst(change)), alters_columns, meaning))
                break;
        if (meaning != nullptr)
            check_meaning(meaning, *stored, first.is_of_column() || first.renames_relation() ? ERROR : WARNING);
        if (edited)
            store_rule(*stored);
        if (stored->rule.lists.size() < list_count) // the rule no longer names the table that was dropped
            guard_contract(*stored);
    }
    foreach (change, changes) {
        remember_rename(*static_cast<SchemaChange *>(lfirst(change)));
        guard_adoption(static_cast<SchemaChange *>(lfirst(change))->object);
    }
}

void guard_new_constraints(Node *command)
{
    if (!has_subcommand(command, AT_AddConstraint) && !has_subcommand(command, AT_AttachPartition))
        return;
    ListCell *cell = nullptr;
    foreach (cell, reported_tables())
        guard_adoption(lfirst_oid(cell));
}

// A key may have become deferrable.
void follow_key_constraints(Node *command)
{
    if (!has_subcommand(command, AT_AddConstraint) && !has_subcommand(command, AT_DropConstraint))
        return;
    ListCell *cell = nullptr;
    foreach (cell, reported_tables())
        store_safe_defaults(lfirst_oid(cell));
}

void guard_citus(Node *command)
{
    if (IsA(command, ViewStmt) || IsA(command, RenameStmt) || IsA(command, AlterObjectSchemaStmt))
        guard_readers_of_citus();
    if (!has_subcommand(command, AT_EnableAlwaysTrig) && !has_subcommand(command, AT_EnableReplicaTrig))
        return;
    ListCell *cell = nullptr;
    foreach (cell, reported_tables())
        guard_citus_triggers(lfirst_oid(cell));
}

bool changes_partitions(Node *command)
{
    return has_subcommand(command, AT_AttachPartition) || has_subcommand(command, AT_DetachPartition) ||
           has_subcommand(command, AT_DetachPartitionFinalize);
}

// In the event trigger on sql_drop: what is owed by the tables that were dropped goes with them, with a warning. A
// table's OID may be used again.
void forget_dropped_tables()
{
    List *tables =
        reported("SELECT objid, object_identity FROM pg_catalog.pg_event_trigger_dropped_objects()"
                 " WHERE classid = 'pg_catalog.pg_class'::regclass AND object_type = 'table' AND NOT is_temporary");
    if (tables == NIL || !OidIsValid(pg::table_oid("capture_failure")))
        return;
    // Dropping an untracked table does not wait for maintenance of ours. Triggers of foreign keys do not count.
    const bool had_triggers = reported("SELECT objid, NULL::text FROM pg_catalog.pg_event_trigger_dropped_objects()"
                                       " WHERE object_type = 'trigger' AND address_names[3] !~ '^RI_'") != NIL;
    update_vacated_names(had_triggers);
    forget_settled_losses();
    if (!had_triggers && !is_available("capture_failure"))
        return;
    SPI_connect();
    ListCell *cell = nullptr;
    foreach (cell, tables) {
        const auto *table = static_cast<Reported *>(lfirst(cell));
        if (const std::uint64_t count = forget_table(table->object); count > 0)
            ereport(WARNING,
                    errmsg_plural("dropping table %s discards " UINT64_FORMAT " unreconciled capture failure",
                                  "dropping table %s discards " UINT64_FORMAT " unreconciled capture failures", count,
                                  table->name, count),
                    errhint("To keep their events, roll back and call outbox.reconcile() before dropping the table."));
    }
    SPI_finish();
}

// In the event trigger on sql_drop: ends the pulls of dropped foreign tables. Their workers notice within a second.
void forget_dropped_pulls()
{
    List *tables = reported("SELECT objid, object_identity FROM pg_catalog.pg_event_trigger_dropped_objects()"
                            " WHERE object_type = 'foreign table'");
    if (tables == NIL || !OidIsValid(pg::table_oid("pull")))
        return;
    const log::CallerIdentity caller = log::become_log_owner();
    const int nest_level = pg::enter_own_statement();
    SPI_connect();
    ListCell *cell = nullptr;
    foreach (cell, tables) {
        const auto *table = static_cast<Reported *>(lfirst(cell));
        (void)SPI_execute(psprintf("DELETE FROM outbox.pull WHERE target = '%u'::oid", table->object), false, 0);
        if (SPI_processed > 0)
            ereport(WARNING, errmsg("dropping foreign table %s ends its pull", table->name),
                    errhint("If you create the table again, call outbox.adopt() again."));
    }
    SPI_finish();
    pg::leave_own_statement(nest_level);
    log::become_caller(caller);
}

} // namespace

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_guard_rules)

Datum outbox_guard_rules(PG_FUNCTION_ARGS)
{
    using namespace outbox::capture;

    if (!CALLED_AS_EVENT_TRIGGER(fcinfo))
        ereport(ERROR, errcode(ERRCODE_E_R_I_E_EVENT_TRIGGER_PROTOCOL_VIOLATED),
                errmsg("outbox.guard_rules() can only be called as an event trigger"),
                errdetail("CREATE EXTENSION makes the event triggers that call it."),
                errhint("Do not call it or use it in your own event triggers."));
    if (outbox::pg::runs_own_script()) // the functions that the guards call may not be replaced yet
        PG_RETURN_NULL();
    const auto *call = reinterpret_cast<EventTriggerData *>(fcinfo->context);
    const bool drops = strcmp(call->event, "sql_drop") == 0;
    report_lost_triggers();
    if (drops) {
        guard_dropped_schemas();
        guard(dropped_objects());
        forget_dropped_tables();
        forget_dropped_pulls();
        drop_orphaned_list_triggers();
        unindex_dropped_rules();
    } else if (IsA(call->parsetree, CreateTrigStmt)) {
        guard_new_triggers();
        forget_settled_losses();
    } else if (call->tag == CMDTAG_ALTER_TRIGGER) {
        forget_settled_losses();
    } else {
        List *changes = altered_objects(call->parsetree);
        keep_path_of_moved_table(call->parsetree, changes);
        guard(changes);
        guard_former_names(call->parsetree, changes);
        guard_renamed_schema(call->parsetree);
        guard_new_constraints(call->parsetree);
        follow_key_constraints(call->parsetree);
        guard_citus(call->parsetree);
        if (IsA(call->parsetree, AlterTableStmt))
            advise_on_alter(*castNode(AlterTableStmt, call->parsetree));
        advise_on_inheritance(call->parsetree);
    }
    if (!drops)
        guard_changed_values(call->parsetree);
    // Contracts cannot be checked before the update. Partitions change none, and writes need them.
    if (!outbox::pg::is_update_pending() || !changes_partitions(call->parsetree))
        guard_contracts(drops);
    PG_RETURN_NULL();
}
