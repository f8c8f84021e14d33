#include "capture/track/rule_change.hpp"

#include "capture/catalog/stored_rule.hpp"
#include "capture/lists/list_table.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/watch/lost_triggers.hpp"
#include "capture/watch/vacated_names.hpp"
#include "pg/attempt.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

constexpr const char *merge_query = R"sql(
SELECT $1::jsonb || coalesce(jsonb_object_agg(key, CASE
           WHEN jsonb_typeof(value) <> 'object' THEN value
           WHEN key IN ('mask', 'enrich') THEN coalesce(nullif(jsonb_strip_nulls(current || value), '{}'), 'null')
           WHEN key = 'lists' THEN coalesce((SELECT jsonb_object_agg(k, v) FROM jsonb_each(current || value) AS e (k, v) WHERE v <> 'null'), 'null')
           WHEN key = 'verbs' THEN current || (SELECT coalesce(jsonb_object_agg(lower(k), v), '{}') FROM jsonb_each(value) AS e (k, v))
           ELSE value END), '{}')
  FROM jsonb_each($2::jsonb), coalesce(nullif($1::jsonb -> key, 'null'), '{}') AS current
)sql";

constexpr const char *idle_null_masks = R"sql(
SELECT key FROM jsonb_each(CASE jsonb_typeof($2::jsonb -> 'mask') WHEN 'object' THEN $2::jsonb -> 'mask' END)
 WHERE value = 'null' AND $1::jsonb -> 'mask' -> key IS NULL
)sql";

Jsonb *merge(const char *rule, const char *changes)
{
    return pg::entry([&] {
        for (const auto &[column] : pg::select<std::string>(idle_null_masks, {rule, changes}))
            pg::warn("null removes a mask, but column \"" + column + "\" has none",
                     "To hide its value, use the string \"null\".");
        const std::string merged = pg::select_value(merge_query, {rule, changes});
        return pg::call([&] { return DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(merged.c_str()))); });
    });
}

// A role with TRIGGER can store a rule without SQL. Its search_path must not decide what the owner's new SQL means.
Jsonb *without_unvetted_path(Jsonb *merged, const Trigger &trigger, Jsonb *changes, bool warn)
{
    const Datum key = CStringGetTextDatum("search_path");
    Rule current{};
    (void)pg::attempt([&] { current = parse_trigger_rule(trigger); });
    const Rule rule = parse_rule(merged);
    if (current.has_sql() || !rule.has_sql() || rule.search_path.count == 0 ||
        DatumGetBool(DirectFunctionCall2(jsonb_exists, JsonbPGetDatum(changes), key)))
        return merged;
    if (warn)
        ereport(WARNING, errmsg("rule key \"search_path\" is reset, because it was stored without SQL"),
                errhint("To keep it, add \"search_path\": \"%s\" to the changes.", rule.search_path.text()));
    return DatumGetJsonbP(DirectFunctionCall2(jsonb_delete, JsonbPGetDatum(merged), key));
}

} // namespace

Jsonb *merged_rule(Relation table, Jsonb *changes, bool warn)
{
    if (!JB_ROOT_IS_OBJECT(changes))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("changes must be a JSON object"),
                errhint("Pass the rule keys to change, such as {\"ignore\": [\"updated_at\"]}."));
    const Trigger *trigger = find_rule_trigger(table);
    if (trigger == nullptr || trigger->tgnargs != 1)
        ereport(
            ERROR, errcode(ERRCODE_UNDEFINED_OBJECT),
            errmsg("table \"%s\" is not tracked", RelationGetRelationName(table)),
            errhint(
                "%s",
                hint_for_untracked(
                    table,
                    "Call outbox.track() first. Change a manually created trigger with CREATE OR REPLACE TRIGGER.")));
    if (trigger->tgisclone)
        ereport(ERROR, errcode(ERRCODE_WRONG_OBJECT_TYPE),
                errmsg("partition \"%s\" uses the rule of its parent", RelationGetRelationName(table)),
                errhint("Call outbox.alter_rule() on the partitioned table."));
    return without_unvetted_path(merge(trigger->tgargs[0], JsonbToCString(nullptr, &changes->root, 0)), *trigger,
                                 changes, warn);
}

void take_over_contract(const Rule &rule)
{
    ListCell *cell = nullptr;
    const Oid former = rule.contract.count > 0 ? table_of_predecessor(rule.table).value_or(InvalidOid) : InvalidOid;
    foreach (cell, OidIsValid(former) && former != rule.table ? rules_of(former) : NIL) {
        auto *stored = static_cast<StoredRule *>(lfirst(cell));
        if (stored->rule.contract.count == 0 || !stored->rule.prefix.is(rule.prefix.text()))
            continue;
        stored->rule.contract = {.given = true};
        store_rule(*stored);
        ereport(NOTICE, errmsg("table \"%s\" takes over the contract of table \"%s\"", get_rel_name(rule.table),
                               get_rel_name(former)));
    }
}

void recommend_commit(Relation table, const Rule &rule, const CapturePlan &plan)
{
    if (plan.serialize && rule.serialize.count == 0 && !plan.coalesces)
        ereport(NOTICE,
                errmsg("rule of table \"%s\" reads tables and can cause deadlocks", RelationGetRelationName(table)),
                errdetail("It locks the ordering key from the row change until commit."),
                errhint("Add \"serialize\": \"commit\" to the rule."));
}

} // namespace outbox::capture
