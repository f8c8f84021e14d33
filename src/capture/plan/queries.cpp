#include "capture/plan/queries.hpp"

#include "capture/plan/payload.hpp"
#include "capture/plan/query_check.hpp"
#include "capture/rule/rule_context.hpp"
#include "capture/rule/search_path.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/roles/own_rows.hpp"

extern "C" {
#include "access/htup_details.h"
#include "access/tupconvert.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/pg_class.h"
#include "mb/pg_wchar.h"
#include "storage/sinval.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/plancache.h"
#include "utils/snapmgr.h"
#include "utils/typcache.h"
}

namespace outbox::capture {

namespace {

// Describes where an error of a rule's SQL comes from. Who reads "permission denied" may not be who lacks it.
struct KeyContext {
    KeyContext(const char *key_name, const Queries &its_queries) : key(key_name), queries(its_queries)
    {
        callback.previous = error_context_stack;
        callback.callback = [](void *self) { static_cast<KeyContext *>(self)->describe(); };
        callback.arg = this;
        error_context_stack = &callback;
    }
    void describe() const
    {
        errcontext("rule key \"%s\" of table \"%s\", run as its owner with search_path %s", key, queries.table,
                   queries.search_path);
    }
    void end() const { error_context_stack = callback.previous; }

    const char *key;
    const Queries &queries;
    ErrorContextCallback callback{};
};

SPIPlanPtr prepare(const char *sql, Oid row_type, QueryGives gives)
{
    Oid types[] = {row_type, row_type};
    // Always the same plan: planning anew for each row would cost more than the query.
    SPIPlanPtr plan = SPI_prepare_cursor(sql, 2, types, CURSOR_OPT_GENERIC_PLAN | pg::always_exempt_plan);
    if (plan == nullptr)
        elog(ERROR, "SPI_prepare_cursor failed: %s", SPI_result_code_string(SPI_result));
    check_rule_query(plan, gives);
    return plan;
}

void free_plan(void *plan)
{
    (void)SPI_freeplan(static_cast<SPIPlanPtr>(plan));
}

// The server looks names up again when what they meant has changed. In the owner's query a name must never come to
// mean a temporary object, which whoever changes the row may have made.
// Returns the current plan, which the caller releases.
CachedPlan *refuse_temporary(Query *query)
{
    CachedPlan *plan = SPI_plan_get_cached_plan(query->plan);
    const CachedPlanSource &source = source_of(query->plan);
    ListCell *cell = nullptr;
    if (query->generation != source.generation)
        foreach (cell, source.relationOids)
            if (get_rel_persistence(lfirst_oid(cell)) == RELPERSISTENCE_TEMP)
                ereport(
                    ERROR, errcode(ERRCODE_INVALID_TABLE_DEFINITION),
                    errmsg("SQL in a rule cannot read the temporary relation \"%s\"", get_rel_name(lfirst_oid(cell))),
                    errhint("Name a permanent table, with its schema if the rule's \"search_path\" lacks that."));
    query->generation = source.generation;
    return plan;
}

// The plan lives as long as the memory context of the queries.
void keep(Query *query, SPIPlanPtr plan, Queries *queries)
{
    auto *callback =
        static_cast<MemoryContextCallback *>(MemoryContextAlloc(queries->context, sizeof(MemoryContextCallback)));
    if (SPI_keepplan(plan) != 0)
        elog(ERROR, "SPI_keepplan failed");
    callback->func = free_plan;
    callback->arg = plan;
    MemoryContextRegisterResetCallback(queries->context, callback);
    query->plan = plan;
    ReleaseCachedPlan(refuse_temporary(query), CurrentResourceOwner);
    queries->reads_tables |= source_of(plan).relationOids != NIL || source_of(plan).invalItems != NIL;
}

// Each expression is prepared by itself first: its errors are then about what the user wrote.
const char *check_expression(const char *key, const char *sql, Oid row_type, const Queries &queries)
{
    const KeyContext context(key, queries);
    const bool has_comment = strstr(sql, "--") != nullptr; // which a line break ends
    const char *expression = psprintf(has_comment ? "(%s\n)" : "(%s)", sql);
    (void)prepare(psprintf("SELECT %s", expression), row_type, QueryGives::one_value);
    context.end();
    return expression;
}

void compile_values(const Rule &rule, Oid row_type, Queries *queries)
{
    StringInfoData sql;
    initStringInfo(&sql);
    appendStringInfoString(&sql, "SELECT ");
    if (queries->has_variant)
        appendStringInfo(&sql, "%s::text", check_expression("variant", rule.variant.text(), row_type, *queries));
    for (int i = 0; i < rule.enrich.count; i++) {
        const char *name = rule.enrich.names[i];
        const char *key = psprintf("enrich.%s", name);
        appendStringInfo(&sql, "%s%s AS %s", queries->has_variant || i > 0 ? ", " : "",
                         check_expression(key, rule.enrich.items[i], row_type, *queries), quote_identifier(name));
    }
    keep(&queries->values, prepare(sql.data, row_type, QueryGives::values), queries);
}

void compile_object(const char *key, const Value &sql, Oid row_type, Query *query, Queries *queries)
{
    if (sql.count == 0)
        return;
    const KeyContext context(key, *queries);
    keep(query, prepare(sql.text(), row_type, QueryGives::members), queries);
    context.end();
}

// The row as a value of its composite type. Values that are stored outside of it stay there until the SQL asks for
// them: the server would fetch them all, but does not look for them in a copy that says it has none. The value does
// not outlive the call.
Datum composite(const Queries &queries, TupleTableSlot *row)
{
    if (queries.places != nullptr) {
        queries.written_for->tts_tableOid = row->tts_tableOid;
        row = execute_attr_map_slot(queries.places, row, queries.written_for);
    }
    bool owned = false;
    HeapTuple tuple = queries.virtual_columns.empty() ? ExecFetchSlotHeapTuple(row, false, &owned)
                                                      : queries.virtual_columns.tuple_of(row);
    ListCell *cell = nullptr;
    foreach (cell, queries.withheld) {
        int number = lfirst_int(cell);
        Datum none = 0;
        bool is_null = true;
        tuple = heap_modify_tuple_by_cols(tuple, row->tts_tupleDescriptor, 1, &number, &none, &is_null);
    }
    if (HeapTupleHasExternal(tuple)) {
        tuple = heap_copytuple(tuple);
        tuple->t_data->t_infomask &= ~HEAP_HASEXTERNAL;
    }
    return heap_copy_tuple_as_datum(tuple, row->tts_tupleDescriptor);
}

void prepare_conversion(TupleDesc partition, Oid row_type, Queries *queries)
{
    TupleDesc columns = lookup_rowtype_tupdesc_copy(row_type, -1);
    queries->places = pg::compat::map_columns(partition, columns);
    queries->written_for = MakeSingleTupleTableSlot(columns, &TTSOpsVirtual);
}

// A query that can run now.
struct ReadyQuery {
    Query *query;
    CachedPlan *cached; // null: the rule has no such query, or it runs in the batch
};

// What the queries of one change share.
struct Call {
    QueryRows rows;
    QueryBatch *batch;
    MemoryContext caller;
};

QueryRows rows_of(const Queries &queries, const Change &change)
{
    QueryRows rows{.values = {}, .nulls = {'n', 'n'}};
    int i = 0;
    for (TupleTableSlot *row : {change.new_row, change.old_row}) {
        if (row != nullptr) {
            rows.values[i] = composite(queries, row);
            rows.nulls[i] = ' ';
        }
        i++;
    }
    return rows;
}

// The result's shape changes when a table that the query reads does. What described the old one stays as long as the
// plan: a type's cast to json may run SQL that asks this query again, while its caller writes the answer.
void fit_columns(Query *query, TupleDesc result, const Queries &queries)
{
    if (query->result != nullptr && equalTupleDescs(query->result, result))
        return;
    MemoryContext caller = MemoryContextSwitchTo(queries.context);
    query->result = CreateTupleDescCopy(result);
    query->columns = shown_columns(queries, query->result);
    MemoryContextSwitchTo(caller);
}

// Not every query has this form: max($1.x), for example, would become an aggregate of the outer query.
void prepare_rescannable(Query *query, Queries *queries)
{
    query->rescannable = static_cast<Query *>(MemoryContextAllocZero(queries->context, sizeof(Query)));
    const char *sql = rescannable_sql(source_of(query->plan).query_string);
    const ErrorData *error = pg::attempt([&] {
        SPI_connect();
        keep(query->rescannable, prepare(sql, SPI_getargtypeid(query->plan, 0), QueryGives::values), queries);
        SPI_finish();
    });
    if (error != nullptr)
        query->rescannable->plan = nullptr;
}

// Brings the plan up to date. That locks its tables, which must precede the snapshot: a table that is rewritten after a
// snapshot looks empty to it.
ReadyQuery make_ready(Query *query, const char *key, const QueryBatch *batch, Queries *queries)
{
    ReadyQuery ready{.query = query};
    if (query->plan == nullptr)
        return ready;
    const KeyContext description(key, *queries);
    if (batch != nullptr && query->rescannable == nullptr)
        prepare_rescannable(query, queries);
    if (batch == nullptr || query->rescannable->plan == nullptr)
        ready.cached = refuse_temporary(query);
    else if (!batch->has(query->rescannable->plan))
        ReleaseCachedPlan(refuse_temporary(query->rescannable), CurrentResourceOwner);
    description.end();
    return ready;
}

const char *key_of_values(const Queries &queries)
{
    return queries.has_variant ? "variant or enrich" : "enrich";
}

// The only row of the result; its values live until SPI_finish. Returns false if there is none.
bool run(const ReadyQuery &ready, Call *call, const Queries &queries, Row *row)
{
    const auto [count, first, result] = ready.cached != nullptr
                                            ? run_once(ready.query->plan, *ready.cached, call->rows)
                                            : call->batch->run(ready.query->rescannable->plan, call->rows);
    if (count > 1)
        ereport(ERROR, errcode(ERRCODE_CARDINALITY_VIOLATION), errmsg("query returned more than one row"),
                errhint("An event is about one row: aggregate, or add a WHERE clause that finds one."));
    if (count == 0)
        return false;

    fit_columns(ready.query, result, queries);
    auto *values = static_cast<Datum *>(palloc(sizeof(Datum) * result->natts));
    auto *nulls = static_cast<bool *>(palloc(sizeof(bool) * result->natts));
    heap_deform_tuple(first, result, values, nulls);
    *row = Row{.values = values, .nulls = nulls};
    return true;
}

void answer_values(Queries *queries, const ReadyQuery &ready, Call *call, Answers *answers)
{
    const KeyContext description(key_of_values(*queries), *queries);
    Row row{};
    if (!run(ready, call, *queries, &row))
        elog(ERROR, "expressions without FROM gave no row");
    const ColumnList columns = queries->values.columns;
    for (int i = queries->has_variant ? 1 : 0; i < columns.count; i++)
        write_member(&answers->members, columns.columns[i], row, false);
    if (queries->has_variant && !row.is_null(columns.columns[0])) {
        MemoryContext spi = MemoryContextSwitchTo(call->caller);
        answers->variant = DatumGetTextPCopy(row.value(columns.columns[0]));
        MemoryContextSwitchTo(spi);
    }
    description.end();
}

void check_object(const StringInfoData &json)
{
    const std::string_view text(json.data + VARHDRSZ, json.len - VARHDRSZ);
    const std::size_t first = text.find_first_not_of(" \t\n\r");
    if (first == std::string_view::npos || text[first] != '{')
        ereport(ERROR, errcode(ERRCODE_DATATYPE_MISMATCH), errmsg("query must return a JSON object"),
                errdetail("It gives %.*s.", pg_mbcliplen(text.data(), static_cast<int>(text.size()), 40), text.data()),
                errhint("Select the members as columns, or build an object with json_build_object()."));
}

// Null: there is no row.
text *answer_object(const char *key, const ReadyQuery &ready, Call *call, const Queries &queries)
{
    const KeyContext description(key, queries);
    text *object = nullptr;
    Row row{};
    if (run(ready, call, queries, &row)) {
        const ColumnList columns = ready.query->columns;
        const bool whole = is_whole_object(columns);
        if (!whole || !row.is_null(columns.columns[0])) {
            MemoryContext spi = MemoryContextSwitchTo(call->caller);
            StringInfoData out;
            start_text(&out, 0);
            MemoryContextSwitchTo(spi);
            if (whole) {
                write_json(&out, columns.columns[0].format, row.value(columns.columns[0]));
                check_object(out);
            } else {
                write_object(&out, columns, row);
            }
            object = finish_text(&out);
        }
    }
    description.end();
    return object;
}

// An input that "columns" omits, or that the SQL may remove by its name, counts too, unless the rule asks for the
// result.
bool shows_hidden_value(const Rule &rule, const RowUse &use, Relation table, int index)
{
    const auto is_hidden = [&](const char *name) {
        return rule.exclude.has(name) || rule.hidden.has(name) || rule.mask.has_name(name);
    };
    Form_pg_attribute column = TupleDescAttr(RelationGetDescr(table), index);
    const bool is_wanted = rule.captures(column) || use.has_in_string(NameStr(column->attname));
    ListCell *cell = nullptr;
    foreach (cell, stored_inputs(table, rule.table, index)) {
        const char *input = get_attname(rule.table, lfirst_node(Var, cell)->varattno, false);
        if (is_hidden(input) || (!is_wanted && (!rule.captures(input) || use.has_in_string(input))))
            return true;
    }
    return is_hidden(NameStr(column->attname));
}

// SQL such as to_jsonb($1) - 'card' must not publish the card under another name. A virtual column that shows a hidden
// value therefore stays null, unless the SQL names it. So does a secret, which the SQL's author may never have seen.
void compile_virtual_inputs(const Rule &rule, Queries *queries)
{
    RowUse use;
    for (SPIPlanPtr plan : {queries->values.plan, queries->data.plan, queries->previous.plan})
        if (plan != nullptr)
            use.add(plan);
    TupleDesc columns = lookup_rowtype_tupdesc_copy(get_rel_type_id(rule.table), -1);
    for (int i = 0; i < columns->natts; i++) {
        const char *name = NameStr(TupleDescAttr(columns, i)->attname);
        if (!pg::is_virtual(TupleDescAttr(columns, i)) && !rule.hidden.has(name))
            continue;
        const bool is_selected = list_member_int(use.named, i + 1); // also by $1.*
        const bool is_named = is_selected && use.has_identifier(name);
        if (rule.hidden.has(name) && !is_named && (is_selected || use.is_copied))
            queries->withheld = lappend_int(queries->withheld, i + 1);
        if (rule.hidden.has(name) && !use.has_identifier(name))
            queries->unnamed_secrets = queries->unnamed_secrets.with(name);
        Relation table = relation_open(rule.table, AccessShareLock);
        if (is_named || ((is_selected || use.is_whole) && !shows_hidden_value(rule, use, table, i)))
            queries->virtual_columns.add(table, rule.table, rule.owner, i);
        relation_close(table, AccessShareLock);
    }
}

Queries *compile_in_path(const Rule &rule, Relation table, const char *search_path)
{
    auto *queries = static_cast<Queries *>(palloc0(sizeof(Queries)));
    queries->has_variant = rule.variant.count > 0;
    queries->numbers_as_strings = rule.numbers.is("string");
    queries->table = pstrdup(RelationGetRelationName(table));
    queries->search_path = search_path;
    queries->context = CurrentMemoryContext;

    const Oid row_type = get_rel_type_id(rule.table);
    if (rule.table != RelationGetRelid(table))
        prepare_conversion(RelationGetDescr(table), row_type, queries);
    const pg::Caller context = enter_rule_context(rule.owner, queries->search_path);
    SPI_connect();
    if (queries->has_variant || rule.enrich.count > 0)
        compile_values(rule, row_type, queries);
    compile_object("data_query", rule.data_query, row_type, &queries->data, queries);
    compile_object("previous_query", rule.previous_query, row_type, &queries->previous, queries);
    SPI_finish();
    pg::leave_user_code(context);
    return queries;
}

// Returns false if data_query found no row.
bool answer_once(Queries *queries, const Change &change, Call *call, Answers *answers, std::uint64_t *ddl_seen)
{
    *answers = {};
    initStringInfo(&answers->members);
    SPI_connect();
    const ReadyQuery data = make_ready(&queries->data, "data_query", call->batch, queries);
    const ReadyQuery values = make_ready(&queries->values, key_of_values(*queries), call->batch, queries);
    const ReadyQuery previous = make_ready(&queries->previous, "previous_query", call->batch, queries);
    if (call->batch == nullptr || call->batch->empty())
        *ddl_seen = SharedInvalidMessageCounter;
    PushActiveSnapshot(GetLatestSnapshot());
    bool found = true;
    if (queries->data.plan != nullptr) {
        answers->data = answer_object("data_query", data, call, *queries);
        found = answers->data != nullptr;
    }
    if (found && queries->values.plan != nullptr)
        answer_values(queries, values, call, answers);
    if (found && queries->previous.plan != nullptr && !change.before_unknown)
        answers->previous = answer_object("previous_query", previous, call, *queries);
    PopActiveSnapshot();
    for (CachedPlan *cached : {data.cached, values.cached, previous.cached})
        if (cached != nullptr)
            ReleaseCachedPlan(cached, CurrentResourceOwner);
    SPI_finish();
    return found;
}

} // namespace

ColumnList shown_columns(const Queries &queries, TupleDesc result)
{
    ColumnList list = describe_columns(result);
    const auto is_secret = [&](const Column &column) {
        return queries.unnamed_secrets.has(NameStr(TupleDescAttr(result, column.index)->attname));
    };
    list.count = static_cast<int>(std::remove_if(list.columns, list.columns + list.count, is_secret) - list.columns);
    if (queries.numbers_as_strings)
        write_numbers_as_strings(list);
    return list;
}

Queries *compile_queries(const Rule &rule, Relation table)
{
    if (!rule.has_queries())
        return nullptr;
    List *tables = list_make1_oid(RelationGetRelid(table));
    Queries *queries = compile_in_path(rule, table, effective_search_path(rule, tables));
    // The tables that the SQL reads are known only now, and their types may extend the path.
    for (const Query *query : {&queries->values, &queries->data, &queries->previous})
        if (query->plan != nullptr)
            tables = list_concat_unique_oid(tables, source_of(query->plan).relationOids);
    const char *path = effective_search_path(rule, tables);
    if (strcmp(path, queries->search_path) != 0)
        queries = compile_in_path(rule, table, path);
    queries->tables = tables;
    compile_virtual_inputs(rule, queries);
    return queries;
}

// A function that the SQL calls locks its tables only after the snapshot, to which a table that has been rewritten
// meanwhile looks empty. The session hears of such DDL when it gets the lock. The queries then run again, and the locks
// that they now hold keep their tables as they are.
bool answer(Queries *queries, const Change &change, QueryBatch *batch, Answers *answers)
{
    constexpr int most_attempts = 4;
    Call call{.rows = rows_of(*queries, change), .batch = batch, .caller = CurrentMemoryContext};

    // What the statement itself has done must be seen, and what others have committed before they gave up the lock.
    if (batch == nullptr)
        CommandCounterIncrement();
    std::uint64_t own_count = 0;
    std::uint64_t *ddl_seen = batch != nullptr ? &batch->ddl_seen : &own_count;
    bool found = answer_once(queries, change, &call, answers, ddl_seen);
    for (int attempt = 1; attempt < most_attempts && *ddl_seen != SharedInvalidMessageCounter; attempt++) {
        if (batch != nullptr)
            batch->end();
        found = answer_once(queries, change, &call, answers, ddl_seen);
    }
    if (queries->previous.plan != nullptr && answers->previous == nullptr)
        answers->previous = cstring_to_text("{}");
    return found;
}

} // namespace outbox::capture
