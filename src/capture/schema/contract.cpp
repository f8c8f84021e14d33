#include "capture/schema/contract.hpp"

#include "capture/plan/plan_cache.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/schema_history.hpp"
#include "log/log_owner.hpp"
#include "pg/attempt.hpp"
#include "pg/guard.hpp"
#include "pg/query.hpp"
#include "pg/transaction_list.hpp"

#include <span>

extern "C" {
#include "access/xact.h"
#include "executor/spi.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

struct Breach {
    const char *message;
    const char *hint;
    bool affects_all; // otherwise only the rows that have a null in one of `required`
    ColumnList required;
};

namespace {

// A table stays here after its breach is undone, because ROLLBACK TO SAVEPOINT can bring the breach back.
pg::TransactionList<Oid> breached;

void record_version(Oid table)
{
    const log::CallerIdentity caller = log::become_log_owner();
    const int nest_level = pg::enter_own_statement();
    SPI_connect();
    if (SPI_execute(psprintf("SELECT outbox.record_contract(%u::oid)", table), false, 0) != SPI_OK_SELECT)
        elog(ERROR, "could not record a contract");
    SPI_finish();
    pg::leave_own_statement(nest_level);
    log::become_caller(caller);
}

// Returns the breach, if there is one.
const ErrorData *try_record_version(Oid table)
{
    ErrorData *error = pg::attempt([&] { record_version(table); });
    if (error != nullptr && error->sqlerrcode != ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST)
        ReThrowError(error);
    return error;
}

void invalidate_plans(Oid table)
{
    CacheInvalidateRelcacheByRelid(table);
    CommandCounterIncrement();
}

bool was_breached(Oid table)
{
    return breached.find([&](Oid known) { return known == table; }) != nullptr;
}

// By the schema of outbox.payload_schema(). Any JSON value has no "type".
bool allows_null(Jsonb *schema, const char *column)
{
    std::array path{CStringGetTextDatum("properties"), CStringGetTextDatum("data"), CStringGetTextDatum("properties"),
                    CStringGetTextDatum(column), CStringGetTextDatum("type")};
    bool is_missing = false;
    const Datum type = jsonb_get_element(schema, path.data(), path.size(), &is_missing, false);
    return is_missing || DatumGetBool(DirectFunctionCall2(jsonb_exists, type, CStringGetTextDatum("null")));
}

} // namespace

void record_contract(const Rule &rule)
{
    if (rule.contract.count == 0)
        return;
    record_version(rule.table);
    invalidate_plans(rule.table);
}

bool try_record_contract(const Rule &rule)
{
    const bool recorded = try_record_version(rule.table) == nullptr;
    if (!recorded && !was_breached(rule.table))
        breached.add(rule.table);
    invalidate_plans(rule.table);
    return recorded;
}

List *breached_tables()
{
    List *tables = NIL;
    for (int i = 0; i < breached.size(); i++)
        tables = lappend_oid(tables, breached.at(i));
    return tables;
}

const ErrorData *current_breach(const Trigger &trigger, Relation table)
{
    if (likely(breached.size() == 0))
        return nullptr;
    const Oid tracked = table_of_rule(trigger, table);
    return was_breached(tracked) && parse_trigger_rule(trigger).contract.count > 0 ? try_record_version(tracked)
                                                                                   : nullptr;
}

void attach_breach(CapturePlan *plan, Relation table, const ErrorData &breach)
{
    MemoryContext caller = MemoryContextSwitchTo(GetMemoryChunkContext(plan));
    auto *attached = new (palloc(sizeof(Breach)))
        Breach{.message = pstrdup(breach.message), .hint = pstrdup(breach.hint), .affects_all = true};
    attached->required.columns = static_cast<Column *>(palloc(sizeof(Column) * plan->column_count));
    MemoryContextSwitchTo(caller);
    plan->breach = attached;
    if (breach.constraint_name == nullptr || strcmp(breach.constraint_name, "not null") != 0)
        return;
    Jsonb *schema = newest_version("rule", plan->prefix).schema;
    for (const Column &column : std::span(plan->columns, plan->column_count))
        if (!allows_null(schema, NameStr(TupleDescAttr(RelationGetDescr(table), column.index)->attname)))
            attached->required.columns[attached->required.count++] = column;
    attached->affects_all = false;
}

CapturePlan *make_checked_plan(const TriggerData *call)
{
    const ErrorData *breach =
        TRIGGER_FIRED_FOR_ROW(call->tg_event) ? current_breach(*call->tg_trigger, call->tg_relation) : nullptr;
    CapturePlan *plan = make_plan(call);
    if (breach != nullptr)
        attach_breach(plan, call->tg_relation, *breach);
    return plan;
}

void check_breach(const CapturePlan &plan, const Change &change)
{
    const Breach &breach = *plan.breach;
    if (breach.affects_all ||
        std::ranges::any_of(std::span(breach.required.columns, breach.required.count), [&](const Column &column) {
            return change.row.is_null(column) || change.before.is_null(column);
        }))
        ereport(ERROR, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST), errmsg("%s", breach.message),
                errdetail("An earlier statement of this transaction made the change, and this event would show it."),
                errhint("%s", breach.hint));
}

} // namespace outbox::capture
