#include "capture/advice/trigger_advice.hpp"

#include "capture/catalog/stored_rule.hpp"
#include "capture/plan/plan_cache.hpp"
#include "capture/rule/search_path.hpp"
#include "capture/rule/target.hpp"
#include "capture/schema/contract.hpp"
#include "capture/catalog/own_commands.hpp"
#include "pg/attempt.hpp"
#include "pg/before_commit.hpp"
#include "pg/transaction_list.hpp"

extern "C" {
#include "access/relation.h"
#include "catalog/pg_trigger.h"
#include "commands/trigger.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// A path that names a schema may be meant so. But a dump of an earlier release names the schema that it was made from.
bool warn_of_other_schema(const Rule &rule, Relation table)
{
    const Oid original = rule.has_sql() ? namesake_in_path(rule, table) : InvalidOid;
    if (!OidIsValid(original) || rules_of(original) == NIL)
        return false;
    const char *other = get_namespace_name(get_rel_namespace(original));
    const char *name = qualified_name(table);
    ereport(WARNING, errmsg("rule of table %s reads the tables of schema \"%s\"", name, other),
            errdetail("Its \"search_path\" finds a tracked table of the same name there, so the rule may be a copy."),
            errhint(R"(To use the table's own schema, run SELECT outbox.alter_rule(%s, '{"search_path": null}').)",
                    quote_literal_cstr(name)));
    return true;
}

void warn_if_broken(const Trigger &trigger, Relation table)
{
    if (const ErrorData *error = error_of_first_write(trigger, table))
        ereport(WARNING,
                errmsg("rule of trigger \"%s\" on table %s does not work: %s", trigger.tgname, qualified_name(table),
                       error->message),
                errhint("%s", error->hint != nullptr ? error->hint : "Correct it before the table is written to."));
}

// A tool may copy the triggers of a list's table after that of the rule.
pg::TransactionList<Oid> tables_with_lists;

void warn_of_broken_lists()
{
    for (int i = 0; i < tables_with_lists.size(); i++)
        if (Relation table = try_relation_open(tables_with_lists.at(i), AccessShareLock)) {
            ListCell *cell = nullptr;
            foreach (cell, rules_of(RelationGetRelid(table)))
                if (const auto &stored = *static_cast<StoredRule *>(lfirst(cell)); !stored.rule.lists.empty())
                    warn_if_broken(stored.trigger, table);
            relation_close(table, NoLock);
        }
}

} // namespace

const ErrorData *error_of_first_write(Trigger trigger, Relation table)
{
    const TriggerData call{.tg_event = TRIGGER_EVENT_ROW, .tg_relation = table, .tg_trigger = &trigger};
    const CapturePlan *plan = find_plan(trigger.tgoid);
    const ErrorData *error = plan == nullptr ? pg::attempt([&] { plan = make_checked_plan(&call); }) : nullptr;
    return error != nullptr ? error : plan->broken_queries;
}

void advise_on_trigger(const Trigger &trigger, Relation table)
{
    // The trigger for TRUNCATE has the same rule, and runs no SQL.
    if (!TRIGGER_FOR_ROW(trigger.tgtype))
        return;
    Rule rule{};
    if (pg::attempt([&] { rule = parse_trigger_rule(trigger); }) == nullptr && warn_of_other_schema(rule, table))
        return;
    // outbox.track() has just compiled the rule. pg_dump turns the setting off, because a restore can create the
    // trigger before something that its rule needs.
    if (in_own_command || !check_function_bodies)
        return;
    if (rule.lists.empty())
        return warn_if_broken(trigger, table);
    tables_with_lists.add(RelationGetRelid(table));
    pg::before_commit(warn_of_broken_lists);
}

} // namespace outbox::capture
