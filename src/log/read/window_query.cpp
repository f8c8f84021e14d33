// Plans. A lane reads with millions of settled events behind its position, with stale statistics or none; so the
// shape of each plan is forced, not hoped for. OFFSET 0 fences a subquery: neither order nor limit reaches into it.
//
//   fresh    must go through the indexes on xid and sort few rows; a walk along the ids from the start of the
//            retained log, the obvious plan for ORDER BY id LIMIT n, would read everything settled. The fence makes
//            it impossible.
//   resume   must walk along the ids from `last` and stop at the limit: sorting what is left of a large window for
//            each of its chunks would be quadratic. Without sort and bitmap only the id indexes give the order. Few of
//            many ids may be of the window, of a transaction that was open for long: the walk has a limit of its own.
//   reread   is the same for each of the ranges, which unnest() gives in ascending order.
//
// Under live traffic, starting the executor costs more than reading. So `fresh` also has smaller forms for one slice.
//
// The plans are generic: they know no values, and so they never change while the lane runs.
#include "log/read/window_query.hpp"

#include "pg/array.hpp"
#include "pg/nested_settings.hpp"
#include "pg/query.hpp"
#include "log/slice_writers.hpp"

extern "C" {
#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "jit/jit.h"
#include "optimizer/cost.h"
#include "utils/array.h"
#include "utils/memutils.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
}

namespace outbox::log {

namespace {

#define LONGEST_WALK "100000"

// The rows of a transaction that is still running are in the index too. The bounds include them in one read at most,
// or a bulk write would slow down every read until it commits.
#define IN_WINDOW(or_running)                                                                                          \
    " WHERE (xid >= $7 AND xid < $8" or_running ")"                                                                    \
    " AND pg_visible_in_snapshot(xid, $2)"
#define FRESH(table, or_running)                                                                                       \
    "SELECT * FROM (SELECT * FROM " table IN_WINDOW(or_running) " OFFSET 0) AS event ORDER BY id LIMIT $5"
#define OR_RUNNING " OR xid = ANY ($6)"

// $1 done, $2 upper, $3 last, $4 outstanding, $5 rows, $6 the transactions that were running in done and have ended,
// $7 and $8 the xmax of done and upper, because the executor would set up a function call for each read
constexpr int parameter_count = 8;
const Oid parameter_types[parameter_count] = {PG_SNAPSHOTOID, PG_SNAPSHOTOID, INT8OID, INT8MULTIRANGEOID,
                                              INT8OID,        XID8ARRAYOID,   XID8OID, XID8OID};

struct Statement {
    Step step;
    bool sorts;
    const char *sql;
    SPIPlanPtr plan;
};

Statement statements[] = {
    {Step::reread, false,
     "SELECT event.* FROM unnest($4) AS range,"
     " LATERAL (SELECT * FROM outbox.event"
     "  WHERE id >= lower(range) AND id < upper(range) ORDER BY id OFFSET 0) AS event"
     " WHERE pg_visible_in_snapshot(xid, $1) OR (id <= $3 AND pg_visible_in_snapshot(xid, $2))"
     " LIMIT $5",
     nullptr},
    {Step::resume, false,
     "SELECT * FROM (SELECT * FROM outbox.event"
     "  WHERE id > $3 ORDER BY id LIMIT " LONGEST_WALK ") AS event"
     " WHERE NOT pg_visible_in_snapshot(xid, $1) AND pg_visible_in_snapshot(xid, $2)"
     " LIMIT $5",
     nullptr},
    {Step::fresh, true, FRESH("outbox.event", OR_RUNNING), nullptr},
};

// Settings that the plans are made with: a plan is made again, by any run, when statistics or tables change. Those of
// `fresh` normally hold in a worker already.
void pin_planner(const Statement &statement)
{
    const auto pin = [](const char *setting, bool current, bool wanted) {
        if (current != wanted)
            set_config_option(setting, wanted ? "1" : "0", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
    };
    pin("enable_seqscan", enable_seqscan, false);
    pin("enable_indexscan", enable_indexscan, true);
    pin("enable_bitmapscan", enable_bitmapscan, statement.sorts);
    pin("enable_sort", enable_sort, statement.sorts);
    pin("jit", jit_enabled, false);
    pin("max_parallel_workers_per_gather", max_parallel_workers_per_gather > 0, false);
}

SPIPlanPtr plan_of(Statement *statement)
{
    if (statement->plan == nullptr)
        statement->plan = pg::kept_plan(statement->sql, parameter_count, parameter_types, CURSOR_OPT_GENERIC_PLAN);
    return statement->plan;
}

SPIPlanPtr push_snapshot_for_slice(int slice, bool has_running)
{
    static Statement of_slice[slice_count][2];
    Statement *statement = &of_slice[slice][has_running];
    if (statement->sql == nullptr)
        statement->sql = MemoryContextStrdup(
            TopMemoryContext, psprintf(FRESH("outbox.event_%d", "%s"), slice, has_running ? OR_RUNNING : ""));
    // One range of the index needs no bitmap, which takes longer to start. Changing the setting for each read would
    // cost as much, so that is done only when the plan is about to be made.
    const bool avoids_bitmap = !has_running && (statement->plan == nullptr || !SPI_plan_is_valid(statement->plan));
    const int nest_level = NewGUCNestLevel();
    if (avoids_bitmap)
        pg::set_nested({{"enable_bitmapscan", "off"}});
    lock_and_push_snapshot(plan_of(statement));
    AtEOXact_GUC(true, nest_level);
    return statement->plan;
}

// Returns the smallest plan that finds all events of the new snapshot.
SPIPlanPtr push_snapshot_for(const ChunkQuery &query, Statement *statement)
{
    if (const auto slice = query.step == Step::fresh ? only_slice_since(query.done_xmin) : std::nullopt) {
        SPIPlanPtr plan = push_snapshot_for_slice(*slice, !query.done_running.empty());
        if (only_slice_since(query.done_xmin) == slice)
            return plan;
        PopActiveSnapshot();
    }
    lock_and_push_snapshot(plan_of(statement));
    return plan_of(statement);
}

Datum from_text(Oid type, const char *value)
{
    Oid input = InvalidOid;
    Oid parameter = InvalidOid;
    getTypeInputInfo(type, &input, &parameter);
    return OidInputFunctionCall(input, const_cast<char *>(value), parameter, -1);
}

Datum ended_of(std::span<const std::uint64_t> running, Datum snapshot)
{
    pg::Vector<Datum> ended;
    for (const std::uint64_t xid : running)
        if (DatumGetBool(DirectFunctionCall2(pg_visible_in_snapshot, UInt64GetDatum(xid), snapshot)))
            ended.push_back(UInt64GetDatum(xid));
    return PointerGetDatum(construct_array(ended.begin(), static_cast<int>(ended.size()), XID8OID,
                                           sizeof(std::uint64_t), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
}

ParamListInfo parameters_of(const ChunkQuery &query, Datum current)
{
    ParamListInfo list = makeParamList(parameter_count);
    for (int i = 0; i < parameter_count; i++)
        list->params[i] = {.value = 0, .isnull = true, .pflags = PARAM_FLAG_CONST, .ptype = parameter_types[i]};
    auto set = [list](int number, Datum value) {
        list->params[number - 1].value = value;
        list->params[number - 1].isnull = false;
    };

    set(1, from_text(PG_SNAPSHOTOID, query.done));
    if (query.step == Step::fresh) {
        set(2, current);
        set(6, ended_of(query.done_running, current));
        set(7, DirectFunctionCall1(pg_snapshot_xmax, list->params[0].value));
        set(8, DirectFunctionCall1(pg_snapshot_xmax, current));
    } else if (query.upper != nullptr) {
        set(2, from_text(PG_SNAPSHOTOID, query.upper));
        set(3, Int64GetDatum(query.last.value));
    }
    if (query.step == Step::reread)
        set(4, from_text(INT8MULTIRANGEOID, query.outstanding));
    set(5, Int64GetDatum(query.rows));
    return list;
}

// In the active snapshot.
Datum end_of_window(const ChunkQuery &query)
{
    return query.limit != nullptr ? from_text(PG_SNAPSHOTOID, query.limit)
                                  : DirectFunctionCall1(pg_current_snapshot, 0);
}

// The last id that the walk of `resume` came to, if it did not come to the end of the log.
std::optional<EventId> end_of_walk(EventId last)
{
    static SPIPlanPtr plan;
    Oid types[] = {INT8OID};
    if (plan == nullptr)
        plan =
            pg::kept_plan("SELECT id FROM outbox.event WHERE id > $1 ORDER BY id OFFSET " LONGEST_WALK " - 1 LIMIT 1",
                          1, types, CURSOR_OPT_GENERIC_PLAN);
    Datum values[] = {Int64GetDatum(last.value)};
    if (SPI_execute_plan(plan, values, nullptr, true, 1) != SPI_OK_SELECT)
        elog(ERROR, "could not look at the log's ids");
    if (SPI_processed == 0)
        return std::nullopt;
    bool is_null = false;
    return EventId{DatumGetInt64(SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &is_null))};
}

} // namespace

ChunkResult read_chunk(const ChunkQuery &query, Show show, void *context)
{
    Statement *statement = std::find_if(std::begin(statements), std::end(statements),
                                        [&](const Statement &candidate) { return candidate.step == query.step; });
    MemoryContext caller = CurrentMemoryContext;
    SPI_connect();
    const int nest_level = NewGUCNestLevel();
    pin_planner(*statement);
    // The text of the snapshot that the query runs in: taken from the very same one, it becomes the position.
    SPIPlanPtr plan = push_snapshot_for(query, statement);
    const Datum current = end_of_window(query);
    char *snapshot = MemoryContextStrdup(caller, DatumGetCString(DirectFunctionCall1(pg_snapshot_out, current)));

    StreamResult result = stream_events(plan, parameters_of(query, current),
                                        {query.rows, query.bytes, query.is_enough, query.screen}, show, context);
    if (query.step == Step::resume && !result.limited)
        if (const auto last = end_of_walk(query.last)) {
            result.limited = true;
            result.last = *last;
        }
    AtEOXact_GUC(true, nest_level);
    SPI_finish();
    PopActiveSnapshot();

    if (result.flush_to != InvalidXLogRecPtr)
        XLogFlush(result.flush_to);
    return {.limited = result.limited, .last = result.last, .snapshot = snapshot};
}

const char *scan_keys(const ChunkQuery &query, ShowKey show, void *context)
{
    static Statement statement{Step::fresh, true, "SELECT " KEY_COLUMNS " FROM outbox.event" IN_WINDOW(OR_RUNNING),
                               nullptr};
    MemoryContext caller = CurrentMemoryContext;
    SPI_connect();
    const int nest_level = NewGUCNestLevel();
    pin_planner(statement);
    lock_and_push_snapshot(plan_of(&statement));
    const Datum current = end_of_window(query);
    char *snapshot = MemoryContextStrdup(caller, DatumGetCString(DirectFunctionCall1(pg_snapshot_out, current)));
    stream_keys(plan_of(&statement), parameters_of(query, current), query.is_enough, show, context);
    AtEOXact_GUC(true, nest_level);
    SPI_finish();
    PopActiveSnapshot();
    return snapshot;
}

} // namespace outbox::log
