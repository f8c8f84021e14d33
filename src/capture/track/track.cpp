// outbox.track(), alter_rule() and untrack(): the capture triggers of a table. The rule lives in the triggers'
// argument, in its normal form with all defaults filled in, so that it keeps its meaning when the table is renamed;
// nothing else is stored. The tables of its lists get triggers without a rule (list_triggers.hpp).
//
// The triggers are made by SQL commands, so that locks, privileges, partitions and event triggers are the
// server's business. What the commands need is read before the first one runs: they rebuild the relation's cache.
//
// Server regime.
#include "capture/track/track.hpp"

#include "capture/watch/vacated_names.hpp"
#include "capture/guard/contract_baseline.hpp"
#include "capture/catalog/stored_rule.hpp"
#include "capture/rule/own_ddl.hpp"
#include "capture/adopt/adopt.hpp"
#include "capture/guard/citus_guard.hpp"
#include "capture/catalog/list_triggers.hpp"
#include "capture/advice/rule_advice.hpp"
#include "capture/track/protection.hpp"
#include "capture/track/rule_change.hpp"
#include "capture/advice/size_advice.hpp"
#include "capture/lists/list_table.hpp"
#include "capture/plan/capture_triggers.hpp"
#include "capture/rule/column_names.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/search_path.hpp"
#include "capture/rule/target.hpp"
#include "capture/rule/trigger_modes.hpp"
#include "capture/schema/contract.hpp"
#include "capture/watch/lost_triggers.hpp"
#include "capture/catalog/own_commands.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/option_limits.hpp"

extern "C" {
#include "access/relation.h"
#include "catalog/pg_trigger.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
}

namespace outbox::capture {

namespace {

// One of the two triggers of a table: as it is, and as the rule wants it.
struct Twin {
    const char *name;
    const char *level;
    int events; // none: the rule does not need it
    bool present;
    bool matches;

    bool is_unwanted() const { return present && events == 0; }
};

int row_events(const Rule &rule)
{
    if (rule.coalesces())
        return TRIGGER_TYPE_INSERT | TRIGGER_TYPE_UPDATE | TRIGGER_TYPE_DELETE;
    int events = 0;
    if (rule.reports(Operation::insert))
        events |= TRIGGER_TYPE_INSERT;
    if (rule.needs_updates())
        events |= TRIGGER_TYPE_UPDATE;
    if (rule.reports(Operation::remove))
        events |= TRIGGER_TYPE_DELETE;
    return events;
}

// Rules that version 1.0 stored lack the newer keys.
bool holds_rule(const Trigger &trigger, const char *rule)
{
    const auto json = [](const char *text) { return DirectFunctionCall1(jsonb_in, CStringGetDatum(text)); };
    bool equal = false;
    (void)pg::attempt([&] {
        const Datum stored = DirectFunctionCall2(
            jsonb_concat, json(R"({"contract": null, "ignore": null, "initiator_id_setting": null})"),
            json(trigger.tgargs[0]));
        equal = DatumGetBool(DirectFunctionCall2(jsonb_eq, stored, json(rule)));
    });
    return equal;
}

bool trigger_matches(const Trigger &trigger, int type, const char *rule)
{
    return trigger.tgtype == type && trigger.tgnargs == 1 && holds_rule(trigger, rule) && trigger.tgqual == nullptr &&
           trigger.tgnattr == 0 && trigger.tgenabled != TRIGGER_DISABLED;
}

Twin examine_twin(Relation table, const char *name, bool row, int events, const char *rule)
{
    const Trigger *trigger = find_trigger(table, name);
    const int type = events | TRIGGER_TYPE_AFTER | (row ? TRIGGER_TYPE_ROW : TRIGGER_TYPE_STATEMENT);
    return Twin{.name = name,
                .level = row ? "ROW" : "STATEMENT",
                .events = events,
                .present = trigger != nullptr,
                .matches = trigger != nullptr ? trigger_matches(*trigger, type, rule) : events == 0};
}

const char *events_clause(int events)
{
    StringInfoData clause;
    initStringInfo(&clause);
    const auto add = [&](int event, const char *word) {
        if ((events & event) != 0)
            appendStringInfo(&clause, "%s%s", clause.len > 0 ? " OR " : "", word);
    };
    add(TRIGGER_TYPE_INSERT, "INSERT");
    add(TRIGGER_TYPE_UPDATE, "UPDATE");
    add(TRIGGER_TYPE_DELETE, "DELETE");
    add(TRIGGER_TYPE_TRUNCATE, "TRUNCATE");
    return clause.data;
}

void drop_trigger(const char *table, const Twin &twin)
{
    run_own_ddl(psprintf("DROP TRIGGER %s ON %s", quote_identifier(twin.name), table));
}

void establish_trigger(Oid table_oid, const char *table, const Twin &twin, const char *rule, Disabled disabled)
{
    if (twin.matches)
        return;
    if (twin.events == 0)
        return drop_trigger(table, twin);

    replace_trigger(
        psprintf("CREATE OR REPLACE TRIGGER %s AFTER %s ON %s FOR EACH %s EXECUTE FUNCTION outbox.capture(%s)",
                 quote_identifier(twin.name), events_clause(twin.events), table, twin.level, quote_literal_cstr(rule)),
        table_oid, twin.name, disabled);
}

// They run as the table's owner.
void require_owner_of_sql(const Rule &rule, Relation table)
{
    if (rule.has_sql() && !pg::compat::owns_table(RelationGetRelid(table), GetUserId()))
        ereport(
            ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
            errmsg("only the owner of table \"%s\" can track it by a rule with SQL", RelationGetRelationName(table)),
            errdetail("The SQL would run with the owner's privileges."),
            errhint("Let the owner call outbox.track(), or leave out condition, variant, enrich, data_query, "
                    "previous_query and lists."));
}

// A rule that fits its table, and the triggers that hold it.
struct Tracking {
    Jsonb *rule;
    const char *rule_text;
    const char *table;
    Twin row;
    Twin truncate;
    ListTriggers lists;
    Rule given;
    Rule parsed;
    const CapturePlan *plan;

    bool matches() const { return row.matches && truncate.matches && lists.match(); }
};

// `call` is the caller's argument: the rule, or the changes that have led to it.
Tracking examine(Relation table, Jsonb *rule_json, Jsonb *call, Disabled disabled)
{
    refuse_tracked_partition(table);
    refuse_other_capture_triggers(table);

    const Rule given = resolve_columns(parse_rule(rule_json), RelationGetDescr(table));
    Rule rule = given;
    adapt_to_citus(&rule, RelationGetRelid(table));
    complete_rule(&rule, table, RelationGetRelationName(table));
    require_owner_of_sql(rule, table);
    add_safe_defaults(table, call, &rule);
    resolve_lists(rule);
    const CapturePlan *plan = compile_plan(rule, table); // raises what would be wrong when a row changes
    if (rule.coalesces())
        require_unique_entities(table, rule);

    Jsonb *complete = rule_to_jsonb(with_relative_path(rule));
    const char *rule_text = JsonbToCString(nullptr, &complete->root, VARSIZE(complete));
    const int truncate_events = rule.reports(Operation::truncate) ? TRIGGER_TYPE_TRUNCATE : 0;
    return Tracking{.rule = complete,
                    .rule_text = rule_text,
                    .table = qualified_name(table),
                    .row = examine_twin(table, row_trigger_name, true, row_events(rule), rule_text),
                    .truncate = examine_twin(table, truncate_trigger_name, false, truncate_events, rule_text),
                    .lists =
                        ListTriggers(RelationGetRelid(table), plan->entity, !has_same_lists(table, complete), disabled),
                    .given = given,
                    .parsed = rule,
                    .plan = plan};
}

void establish_triggers(Oid table, const Tracking &tracking, Disabled disabled = Disabled::enable)
{
    as_own_commands([&] {
        tracking.lists.establish(); // first, because the row trigger is checked when it is created
        establish_trigger(table, tracking.table, tracking.row, tracking.rule_text, disabled);
        establish_trigger(table, tracking.table, tracking.truncate, tracking.rule_text, disabled);
    });
}

// CREATE TRIGGER begins with this lock; DROP TRIGGER ends with its own, after those of the partitions, and would so end
// in a deadlock with others who write to the table. Only the owner may drop.
void lock_for(const Tracking &tracking, Oid table)
{
    const bool exclusive =
        (tracking.row.is_unwanted() || tracking.truncate.is_unwanted()) && pg::compat::owns_table(table, GetUserId());
    // A writer of a list reads this table, so it must be able to finish before the exclusive lock.
    if (!tracking.lists.empty()) {
        LockRelationOid(table, ShareRowExclusiveLock);
        tracking.lists.lock();
    }
    LockRelationOid(table, exclusive ? AccessExclusiveLock : ShareRowExclusiveLock);
}

// rule_for(table) returns the rule. It is called again under the lock, so concurrent changes of single keys all count.
template <typename F>
Jsonb *track(Oid table_oid, Jsonb *call, F &&rule_for, Disabled disabled = Disabled::enable)
{
    Relation table = open_target(table_oid);
    Tracking tracking = examine(table, rule_for(table), call, disabled);
    refuse_lost_protection(table, call, tracking.parsed); // a refusal does not wait for the table's writers
    relation_close(table, AccessShareLock);
    if (tracking.matches()) {
        (void)forget_lost_triggers(table_oid);
        record_contract(tracking.parsed);
        return tracking.rule;
    }

    // Until the lock is held, others may alter the table, and the rule would not fit it.
    lock_for(tracking, table_oid);
    table = open_target(table_oid);
    tracking = examine(table, rule_for(table), call, disabled);
    refuse_lost_protection(table, call, tracking.parsed);
    refuse_captured_partitions(table);
    warn_of_earlier_triggers(table);
    warn_of_silent_children(table_oid);
    report_hidden_columns(table, call, tracking.parsed);
    advise_on_rule(table, tracking.given, tracking.parsed);
    advise_on_large_columns(tracking.parsed);
    advise_on_lists(tracking.parsed, *tracking.plan);
    recommend_commit(table, tracking.parsed, *tracking.plan);
    relation_close(table, AccessShareLock);
    record_baselines(rules_of(table_oid));
    take_over_contract(tracking.parsed);
    establish_triggers(table_oid, tracking, disabled);
    (void)forget_lost_triggers(table_oid);
    record_contract(tracking.parsed);
    return tracking.rule;
}

// The triggers, as none are wanted.
Tracking find_triggers(Oid table_oid, bool if_exists)
{
    Relation table = open_target(table_oid);
    refuse_tracked_partition(table);
    const Tracking tracking{.rule = nullptr,
                            .rule_text = "",
                            .table = qualified_name(table),
                            .row = examine_twin(table, row_trigger_name, true, 0, ""),
                            .truncate = examine_twin(table, truncate_trigger_name, false, 0, ""),
                            .lists = ListTriggers(table_oid, nullptr, true, Disabled::keep)};
    if (tracking.matches() && !if_exists)
        ereport(ERROR, errcode(ERRCODE_UNDEFINED_OBJECT),
                errmsg("table \"%s\" is not tracked", RelationGetRelationName(table)),
                errhint("%s", hint_for_untracked(
                                  table, "The view outbox.rules lists the tracked tables and their triggers.")));
    relation_close(table, AccessShareLock);
    return tracking;
}

// A trigger that was renamed has become a manual one.
void warn_of_remaining_trigger(Oid table_oid)
{
    Relation table = open_target(table_oid);
    if (const List *triggers = capture_triggers(table); triggers != NIL)
        ereport(WARNING,
                errmsg("trigger \"%s\" still captures table \"%s\"", static_cast<Trigger *>(linitial(triggers))->tgname,
                       RelationGetRelationName(table)),
                errhint("Drop that trigger to end capture."));
    relation_close(table, AccessShareLock);
}

Datum call_track(PG_FUNCTION_ARGS)
{
    pg::require_arguments(fcinfo, {"target", "rule"});
    Jsonb *rule = pg::limited_jsonb(fcinfo, 1, pg::max_rule_values);
    PG_RETURN_JSONB_P(track(PG_GETARG_OID(0), rule, [&](Relation) { return rule; }));
}

Datum call_alter_rule(PG_FUNCTION_ARGS)
{
    pg::require_arguments(fcinfo, {"target", "changes"});
    Jsonb *changes = pg::limited_jsonb(fcinfo, 1, pg::max_rule_values);
    bool is_first = true;
    const auto merged = [&](Relation table) { return merged_rule(table, changes, std::exchange(is_first, false)); };
    PG_RETURN_JSONB_P(track(PG_GETARG_OID(0), changes, merged, Disabled::keep));
}

} // namespace

void untrack(Oid table_oid, bool if_exists)
{
    if (dismiss_view(table_oid, if_exists))
        return;
    as_own_commands([&] { if_exists |= end_adoption(table_oid); });
    if_exists |= forget_lost_triggers(table_oid);
    if_exists |= forget_predecessor(table_oid);
    const Tracking tracking = find_triggers(table_oid, if_exists);
    if (!tracking.matches()) {
        lock_for(tracking, table_oid);
        establish_triggers(table_oid, find_triggers(table_oid, if_exists));
    }
    warn_of_remaining_trigger(table_oid);
}

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_track)
OUTBOX_SQL_FUNCTION(outbox_alter_rule)

Datum outbox_track(PG_FUNCTION_ARGS)
{
    return outbox::capture::with_fixed_search_path(outbox::capture::call_track, fcinfo);
}

Datum outbox_alter_rule(PG_FUNCTION_ARGS)
{
    return outbox::capture::with_fixed_search_path(outbox::capture::call_alter_rule, fcinfo);
}
