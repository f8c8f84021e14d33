#include "capture/guard/citus_guard.hpp"

#include "capture/advice/trigger_advice.hpp"
#include "capture/catalog/stored_rule.hpp"
#include "capture/lists/list_table.hpp"
#include "capture/plan/capture_triggers.hpp"
#include "capture/plan/queries.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/citus.hpp"
#include "capture/rule/target.hpp"
#include "log/as_owner.hpp"
#include "pg/attempt.hpp"
#include "pg/pending_update.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "access/relation.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_trigger.h"
#include "commands/comment.h"
#include "commands/trigger.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
}

namespace outbox::capture {

namespace {

// Keeps a rule's notes (catalog/rule_notes.hpp) when Citus creates its trigger again: for a new, moved or split
// shard, or for a table that it rebuilds. Citus omits the trigger's comment, and without the notes in it, the
// replacement of a hidden column would be published.

// The coordinator is in the middle of a command, so this must lock none of the tables. The query runs in another
// session even on the coordinator, because only that still sees the trigger of a table that is being rebuilt.
constexpr const char *select_committed_comments = R"sql(
    SELECT success, result FROM run_command_on_coordinator($$
        SELECT pg_catalog.json_agg(found) FROM (
            SELECT nspname, relname, tgname, description
              FROM pg_catalog.pg_description
              JOIN pg_catalog.pg_trigger AS t ON (t.tableoid, t.oid) = (classoid, objoid)
              JOIN pg_catalog.pg_class AS c ON c.oid = tgrelid
              JOIN pg_catalog.pg_namespace AS n ON n.oid = relnamespace) AS found$$))sql";

// $5 says whether the names end in the ID of a shard. Citus shortens a long name for that, and then only its catalog
// has the original. It lists a moved shard, but not yet a new one.
constexpr const char *select_comment_of_original = R"sql(
    SELECT description
      FROM json_to_recordset(nullif($1, '')::json) AS found (nspname text, relname text, tgname text, description text),
           LATERAL (SELECT CASE WHEN $5 THEN substring($4 FROM '_\d+$') ELSE '' END) AS s (suffix)
     WHERE nspname = $2 AND tgname || suffix = $4
       AND (relname || suffix = $3 OR relname IN (SELECT c.relname FROM pg_dist_shard JOIN pg_class AS c ON c.oid = logicalrelid
                                                   WHERE shardid = nullif(substr(suffix, 2, 18), '')::bigint)))sql";

// A transaction can create thousands of shards, and connects only once. Empty: there are no comments.
const std::string &committed_comments()
{
    static LocalTransactionId read_in = InvalidLocalTransactionId;
    static std::string comments;
    if (read_in != pg::compat::my_local_transaction_id()) {
        const auto [success, result] = pg::select<bool, pg::Value>(select_committed_comments).at(0);
        if (!success)
            pg::warn("could not read the former names of hidden columns from the Citus coordinator: " +
                         result.value_or(""),
                     "If you add a column that replaces a hidden one, hide it with outbox.alter_rule().");
        comments = success ? result.value_or("") : "";
        read_in = pg::compat::my_local_transaction_id();
    }
    return comments;
}

// After a capture trigger was created. Copies the comment that the coordinator has committed for its original.
void inherit_notes(const Trigger &trigger, Relation table)
{
    const bool is_shard = is_shard_trigger(RelationGetRelid(table), trigger.tgname);
    const bool may_be_rebuilt = table->rd_createSubid != InvalidSubTransactionId && !is_citus_worker();
    if (!(is_shard || may_be_rebuilt) || !OidIsValid(get_relname_relid("pg_dist_node", PG_CATALOG_NAMESPACE)) ||
        GetComment(trigger.tgoid, TriggerRelationId, 0) != nullptr)
        return;
    const char *schema = get_namespace_name(RelationGetNamespace(table));
    const char *name = pstrdup(RelationGetRelationName(table));
    pg::entry([&] {
        log::as_owner([&] {
            for (const auto &row : pg::select<std::string>(
                     select_comment_of_original, {committed_comments(), schema, name, trigger.tgname, is_shard}))
                pg::call([&] {
                    CreateComments(trigger.tgoid, TriggerRelationId, 0, std::get<0>(row).c_str());
                    CommandCounterIncrement();
                });
        });
    });
}

// The reason is in the message, because Citus replaces the detail of some errors.
void refuse_on_citus_if(bool condition, Relation table, const char *reason, const char *hint)
{
    if (condition)
        ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                errmsg("cannot capture table \"%s\" on Citus: %s", RelationGetRelationName(table), reason),
                errhint("%s", hint));
}

void refuse_copies(CitusKind kind, Relation table)
{
    refuse_on_citus_if(kind == CitusKind::replicated, table, "each copy of a row would make its own event",
                       "Do not track reference tables or replicated shards. Call outbox.emit() when you change them.");
}

// Null: the rule is broken, which other guards report.
const CapturePlan *plan_if_valid(Rule *rule, const Trigger &trigger, Relation table)
{
    const CapturePlan *plan = nullptr;
    (void)pg::attempt([&] {
        *rule = parse_trigger_rule(trigger);
        plan = compile_trigger_rule(rule, trigger, table);
    });
    return plan;
}

// Citus cannot send a query with the changed row as its parameter.
void refuse_reading_citus(const CapturePlan &plan, Relation table)
{
    ListCell *cell = nullptr;
    foreach (cell, plan.queries != nullptr && plan.queries->reads_tables ? plan.queries->tables : NIL)
        refuse_on_citus_if(citus_kind(lfirst_oid(cell)) != CitusKind::none, table,
                           psprintf("its rule reads \"%s\", whose rows are in shards", get_rel_name(lfirst_oid(cell))),
                           "Remove that SQL from the rule, and let the consumer look up the data.");
}

void check_rule_for_shards(const Rule &rule, const CapturePlan &plan, Relation table)
{
    refuse_on_citus_if(plan.has_lists, table, "the rows of a list may be in other shards",
                       "Remove \"lists\" from the rule, and track their tables separately.");
    refuse_on_citus_if(plan.queries != nullptr && plan.queries->reads_tables, table,
                       "SQL on a shard cannot read tables or call your functions",
                       "Use only the fields of $1 and $2, and let the consumer look up other data.");
    // One transaction has several connections to a node, and takes the locks of "commit" while it is being prepared.
    refuse_on_citus_if(plan.serialize, table, "locking the ordering key can deadlock a distributed transaction",
                       "Remove \"serialize\" from the rule.");
    refuse_on_citus_if(plan.record_failures, table, "a recorded failure would be lost when its shard moves",
                       "Remove \"on_failure\" from the rule.");
    refuse_on_citus_if(rule.contract.count > 0, table, "each node would number the versions differently",
                       R"(Use "schema_version" instead of "contract".)");
}

void check_trigger_for_shards(const Trigger &trigger, Relation table, CitusKind kind)
{
    refuse_on_citus_if(trigger.tgfoid == pg::function_oid("adopted_row"), table,
                       "a table with shards cannot be adopted",
                       "Keep the outbox table on the coordinator, or track it instead.");
    refuse_on_citus_if(trigger.tgfoid == pg::function_oid(list_trigger_function), table,
                       "it holds a list of another table's rule",
                       "Remove the list from that rule, and track this table separately.");
    if (trigger.tgfoid != pg::function_oid("capture"))
        return;
    refuse_copies(kind, table);
    refuse_on_citus_if(kind == CitusKind::other, table, "it is distributed by range or by append",
                       "Distribute it by hash or by schema.");
    refuse_on_citus_if(TRIGGER_FOR_TRUNCATE(trigger.tgtype), table,
                       "the event of a TRUNCATE could arrive after those of later rows",
                       R"(Set "verbs": {"truncate": null} in the rule, with outbox.alter_rule() if it is tracked.)");
    refuse_on_citus_if(trigger.tgenabled == TRIGGER_FIRES_ALWAYS || trigger.tgenabled == TRIGGER_FIRES_ON_REPLICA,
                       table, "a trigger for replicated changes would repeat events while a shard moves",
                       "Use ENABLE TRIGGER, without ALWAYS or REPLICA.");
    const char *allows_triggers = GetConfigOption("citus.enable_unsafe_triggers", true, false);
    refuse_on_citus_if(kind == CitusKind::distributed && allows_triggers != nullptr &&
                           strcmp(allows_triggers, "off") == 0,
                       table, "triggers on distributed tables are not allowed",
                       "Set citus.enable_unsafe_triggers = on in postgresql.conf of all nodes.");
}

void check_table_on_coordinator(Relation table)
{
    const CitusKind kind = citus_kind(RelationGetRelid(table));
    const TriggerDesc *triggers = kind != CitusKind::none ? CopyTriggerDesc(table->trigdesc) : nullptr;
    for (int i = 0; triggers != nullptr && i < triggers->numtriggers; i++)
        check_trigger_for_shards(triggers->triggers[i], table, kind);
    ListCell *cell = nullptr;
    foreach (cell, capture_triggers(table)) {
        Rule rule{};
        const CapturePlan *plan = plan_if_valid(&rule, *static_cast<Trigger *>(lfirst(cell)), table);
        if (plan != nullptr && kind != CitusKind::none)
            check_rule_for_shards(rule, *plan, table);
        else if (plan != nullptr)
            refuse_reading_citus(*plan, table);
    }
}

// The coordinator may hold a lock on its configuration while it waits for this node, so its query must not wait.
constexpr const char *select_if_config_differs = R"sql(
    SELECT FROM run_command_on_coordinator($$SELECT outbox.shared_config_hash() FROM set_config('lock_timeout', '1s', true)$$)
     WHERE success AND result <> outbox.shared_config_hash())sql";

// A webhook gets only the events after its creation, so a node must have its destinations before it has shards.
void require_config_of_coordinator()
{
    static LocalTransactionId checked_in = InvalidLocalTransactionId;
    if (checked_in == pg::compat::my_local_transaction_id() || !is_citus_worker())
        return;
    pg::require_current_catalog();
    const bool differs = pg::entry([] {
        bool found = false;
        log::as_owner([&] { found = !pg::select<>(select_if_config_differs).empty(); });
        return found;
    });
    if (differs)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("this node's destinations or grants differ from the coordinator's"),
                errdetail("The events of its shards might not be delivered."),
                errhint("Call outbox.distribute_config() on the coordinator first."));
    checked_in = pg::compat::my_local_transaction_id();
}

// An error here also ends the coordinator's command. Only the new shards show that a table in Citus's catalog becomes a
// reference table.
void check_shard(const Trigger &trigger, Relation shard)
{
    refuse_copies(citus_kind(table_of_shard(RelationGetRelid(shard))), shard);
    require_config_of_coordinator();
    if (!check_function_bodies) // a restore creates a trigger before what its rule may need
        return;
    if (const ErrorData *error = error_of_first_write(trigger, shard))
        ereport(ERROR, errcode(error->sqlerrcode),
                errmsg("rule does not work on shard \"%s\": %s", RelationGetRelationName(shard), error->message),
                errhint("Do not use the table's name in the rule's SQL. Every node needs the functions and settings "
                        "that the rule uses."));
}

bool has_enabled_capture(Relation table)
{
    ListCell *cell = nullptr;
    foreach (cell, capture_triggers(table))
        if (static_cast<Trigger *>(lfirst(cell))->tgenabled != TRIGGER_DISABLED)
            return true;
    return false;
}

// Citus copies the rows into shards that already have their triggers.
void guard_distribution(Oid oid)
{
    Relation table = table_open(oid, AccessShareLock);
    check_table_on_coordinator(table);
    refuse_on_citus_if(citus_kind(oid) != CitusKind::local && table->rd_rel->relkind == RELKIND_RELATION &&
                           has_enabled_capture(table) && has_own_rows(table),
                       table, "distributing it would make an event for each row, as if the row were new",
                       psprintf("In one transaction, disable trigger \"%s\", distribute the table, and enable the "
                                "trigger again.",
                                row_trigger_name));
    table_close(table, NoLock);
    guard_readers_of_citus();
}

} // namespace

// Citus gives a table an internal trigger for TRUNCATE right after it has entered the table into its catalog.
void guard_citus_distribution(Oid internal_trigger)
{
    if (!has_citus() || !OidIsValid(pg::extension_oid()) || is_citus_worker())
        return;
    CommandCounterIncrement();
    const FormData_pg_trigger *trigger = trigger_row(internal_trigger);
    if (trigger != nullptr && TRIGGER_FOR_TRUNCATE(trigger->tgtype) && citus_kind(trigger->tgrelid) != CitusKind::none)
        guard_distribution(trigger->tgrelid);
}

void guard_citus_triggers(Oid oid)
{
    if (!has_citus())
        return;
    Relation table = relation_open(oid, AccessShareLock);
    if (!is_citus_worker())
        check_table_on_coordinator(table);
    ListCell *cell = nullptr;
    foreach (cell, capture_triggers(table)) {
        const auto &trigger = *static_cast<Trigger *>(lfirst(cell));
        if (is_shard_trigger(oid, trigger.tgname))
            check_shard(trigger, table);
        inherit_notes(trigger, table);
    }
    relation_close(table, AccessShareLock);
}

void guard_readers_of_citus()
{
    ListCell *cell = nullptr;
    foreach (cell, has_citus() && !is_citus_worker() ? stored_rules() : NIL) {
        const Rule &rule = static_cast<StoredRule *>(lfirst(cell))->rule;
        if (Relation table = rule.has_queries() ? try_table_open(rule.table, AccessShareLock) : nullptr) {
            check_table_on_coordinator(table);
            table_close(table, AccessShareLock);
        }
    }
}

void adapt_to_citus(Rule *given, Oid table)
{
    if (Value &verb = given->verbs[static_cast<int>(Operation::truncate)];
        !verb.given && citus_kind(table) != CitusKind::none)
        verb.given = true;
}

} // namespace outbox::capture
