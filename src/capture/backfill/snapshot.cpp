#include "capture/backfill/snapshot.hpp"

#include "capture/event/key_lock.hpp"
#include "capture/event/new_event.hpp"
#include "capture/event/own_header.hpp"
#include "capture/lists/entity_plan.hpp"
#include "capture/plan/key_order.hpp"
#include "capture/plan/queries.hpp"
#include "capture/plan/table_source.hpp"
#include "capture/plan/tracked_table.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/rule.hpp"
#include "capture/rule/rule_context.hpp"
#include "capture/rule/search_path.hpp"
#include "capture/rule/sql_tokens.hpp"
#include "pg/encoding.hpp"
#include "pg/nested_settings.hpp"
#include "pg/text_view.hpp"

extern "C" {
#include "access/htup_details.h"
#include "access/table.h"
#include "executor/spi.h"
#include "optimizer/plancat.h"
#include "parser/parser.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

#include <span>

namespace outbox::capture {

namespace {

void select(const char *sql)
{
    if (SPI_execute(sql, false, 0) != SPI_OK_SELECT)
        elog(ERROR, "could not run %s", sql);
}

// Splits a bound of ScanPosition.
KeyOrder::Values constants_of(const char *list)
{
    auto **constants = static_cast<const char **>(palloc(sizeof(char *) * strlen(list)));
    std::size_t count = 0;
    for (const Token &token : tokens_of(list))
        if (token.text == ",") {
            constants[count++] = pnstrdup(list, token.text.data() - list);
            list = token.text.data() + 1;
        }
    constants[count++] = list;
    return {constants, count};
}

class KeyScan {
  public:
    explicit KeyScan(Relation table) : table_(table), order_(table) {}

    const char *describe_key() const { return order_.describe(); }

    const char *highest_key() const
    {
        select(psprintf("SELECT %s FROM %s ORDER BY %s LIMIT 1", key_list(), from_,
                        order_.sort_list(key_, BTGreaterStrategyNumber)));
        return SPI_processed > 0 ? last_key(0) : nullptr;
    }

    // The keys are read separately, so that neither the filter nor a concurrently updated key can move the position.
    void run(const char *filter, int size, const ScanPosition &position) const
    {
        const char *keys =
            psprintf("SELECT %s FROM %s WHERE %s AND %s ORDER BY %s LIMIT %d", key_list(), from_,
                     position.after != nullptr ? order_.greater(key_, constants_of(position.after)) : "true",
                     position.last != nullptr ? order_.less_or_equal(key_, constants_of(position.last)) : "false",
                     order_.sort_list(key_, BTLessStrategyNumber), size);
        const char *row = comma_list(columns_->natts, [&](int i) {
            auto *column = TupleDescAttr(RelationGetDescr(table_), i); // a copy forgets which columns are virtual
            return is_stored(column) ? quote_identifier(NameStr(column->attname)) : "NULL";
        });
        // The table would hide an alias of its own name.
        const char *alias = strcmp(RelationGetRelationName(table_), "outbox_keys") == 0 ? "next_keys" : "outbox_keys";
        const KeyOrder::Values next_key = order_.columns(psprintf("%s.", alias));
        // Valid both with and without parentheses, the filter is a single expression.
        (void)raw_parser(psprintf("SELECT WHERE %s", filter), RAW_PARSE_DEFAULT);
        select(psprintf("SELECT locked.*, %s.* FROM (%s) AS %s"
                        " LEFT JOIN LATERAL (SELECT %s, true FROM %s WHERE %s AND (\n%s\n) FOR SHARE %s)"
                        " AS locked ON true ORDER BY %s",
                        alias, keys, alias, row, from_, order_.equal(key_, next_key), filter, size > 1 ? "NOWAIT" : "",
                        order_.sort_list(next_key, BTLessStrategyNumber)));
    }

    List *locked_rows() const
    {
        TupleDesc result = SPI_tuptable->tupdesc;
        auto *values = static_cast<Datum *>(palloc(sizeof(Datum) * result->natts));
        auto *nulls = static_cast<bool *>(palloc(result->natts));
        List *rows = NIL;
        for (HeapTuple tuple : std::span(SPI_tuptable->vals, SPI_processed)) {
            heap_deform_tuple(tuple, result, values, nulls);
            if (nulls[columns_->natts])
                continue;
            TupleTableSlot *slot = MakeSingleTupleTableSlot(columns_, &TTSOpsVirtual);
            std::copy_n(values, columns_->natts, slot->tts_values);
            std::copy_n(nulls, columns_->natts, slot->tts_isnull);
            rows = lappend(rows, ExecStoreVirtualTuple(slot));
        }
        return rows;
    }

    // The key follows `skipped` columns of the result.
    const char *last_key(int skipped) const
    {
        return comma_list(static_cast<int>(key_.size()), [&](int i) {
            TupleDesc result = SPI_tuptable->tupdesc;
            const char *value = SPI_getvalue(SPI_tuptable->vals[SPI_processed - 1], result, skipped + i + 1);
            return psprintf("%s::%s", quote_literal_cstr(value),
                            format_type_with_typemod(SPI_gettypeid(result, skipped + i + 1), -1));
        });
    }

  private:
    const char *key_list() const
    {
        return comma_list(static_cast<int>(key_.size()), [&](int i) { return key_[i]; });
    }

    Relation table_;
    KeyOrder order_;
    KeyOrder::Values key_ = order_.columns();
    const char *from_ = from_item(table_);
    TupleDesc columns_ = CreateTupleDescCopy(RelationGetDescr(table_));
};

struct Chunk {
    int scanned;
    List *rows; // slots of those that passed the filter; valid until SPI_finish
};

// Locks the rows FOR SHARE, and advances the position. Only a chunk of one row waits for its lock, so the scan never
// waits for a row while it holds another. A larger chunk raises lock_not_available instead. Needs SPI and the rule's
// context.
Chunk lock_next_chunk(Relation table, const char *filter, int size, ScanPosition *position)
{
    // With outdated statistics, the planner would sort the rest of the table for every chunk.
    const int nest_level = NewGUCNestLevel();
    pg::set_nested({{"enable_sort", "off"}, {"jit", "off"}});
    const KeyScan scan(table);
    if (position->key == nullptr || strcmp(position->key, scan.describe_key()) != 0)
        *position = {.key = scan.describe_key(), .last = scan.highest_key()};
    scan.run(filter, size, *position);
    if (SPI_processed > 0)
        position->after = scan.last_key(RelationGetNumberOfAttributes(table) + 1);
    AtEOXact_GUC(false, nest_level);
    return {static_cast<int>(SPI_processed), scan.locked_rows()};
}

// A trigger and its rule, compiled for snapshots.
struct Source {
    const Trigger *trigger;
    Rule rule;
    CapturePlan *plan;
};

constexpr int insert = static_cast<int>(Operation::insert);

Source compile_source(const Trigger &trigger, Relation table)
{
    Source source{.trigger = &trigger};
    source.plan = plan_of(trigger, table, &source.rule);
    source.plan->verbs[insert] = "snapshot";
    source.plan->event_types[insert] = event_type_of(source.rule.prefix.text(), "snapshot");
    return source;
}

// Only the owner can store a rule with SQL. The search_path of any other rule may come from a role with TRIGGER.
const char *filter_path(Rule rule)
{
    if (!rule.has_sql())
        rule.search_path = single_value(quote_identifier(get_namespace_name(get_rel_namespace(rule.table))));
    return effective_search_path(rule, list_make1_oid(rule.table));
}

bool is_wanted(const Backfill &backfill, const log::NewEvent &event)
{
    const auto view = [](const text *value) {
        return value != nullptr ? std::optional(pg::to_utf8(pg::view_of(value))) : std::nullopt;
    };
    return backfill.is_wanted({.event_type = view(event.event_type).value_or(""),
                               .entity_type = view(event.entity_type),
                               .workspace_id = view(event.workspace_id),
                               .project_id = view(event.project_id),
                               .initiator_type = view(event.initiator_type).value_or(log::default_initiator_type)});
}

// Calls visit(change, event) for each live row that an insert would publish. Rule queries have not run yet, so only an
// event without a variant can be filtered here.
template <typename F>
void for_each_event(const Backfill &backfill, const Source &source, Relation table, List *rows, F &&visit)
{
    CapturePlan *plan = source.plan;
    WhenClause when(*source.trigger, table);
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "outbox snapshot", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    ListCell *cell = nullptr;
    foreach (cell, rows) {
        CHECK_FOR_INTERRUPTS();
        MemoryContextReset(memory);
        const RowVersions inserted{.after = static_cast<TupleTableSlot *>(lfirst(cell))};
        Change change;
        log::NewEvent event;
        if (!when.passes(inserted) || !find_change(*plan, inserted, &change))
            continue;
        change.before_unknown = true;
        if (make_event(plan, change, table, Purpose::commit, &event) &&
            (source.rule.variant.count > 0 || is_wanted(backfill, event)))
            visit(change, event);
    }
    MemoryContextSwitchTo(caller);
    MemoryContextDelete(memory);
    when.end();
}

void emit_rows(const Backfill &backfill, const Source &source, Relation table, List *rows, Snapshots *result)
{
    CapturePlan *plan = source.plan;
    const pg::Caller context =
        enter_rule_context(plan->owner, plan->queries != nullptr ? plan->queries->search_path : catalog_only);
    // The batch reads in one snapshot, so all keys are locked first.
    if (plan->serialize)
        for_each_event(backfill, source, table, rows, [&](const Change &change, const log::NewEvent &event) {
            if (!try_lock_key(key_to_lock(*plan, change.row, event)))
                ereport(ERROR, errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("could not obtain lock on an ordering key"));
        });
    QueryBatch batch;
    for_each_event(backfill, source, table, rows, [&](const Change &change, log::NewEvent &event) {
        if (event.payload == nullptr &&
            !(complete_event(plan, change, table, &batch, &event) && is_wanted(backfill, event)))
            return;
        event.headers = joined_headers(event.headers, backfill.headers);
        result->last_event = log::append(event);
        result->emitted++;
    });
    batch.end();
    pg::leave_user_code(context);
}

void warn_of_ignored_when(const Trigger &trigger)
{
    if (when_needs_old_row(trigger))
        ereport(WARNING, errmsg("backfill ignores the WHEN clause of trigger \"%s\"", trigger.tgname),
                errdetail("The clause needs an old row."),
                errhint("To leave rows out, cancel the job and start one with the option \"where\"."));
}

} // namespace

std::int64_t estimated_rows(Oid table)
{
    double total = 0;
    ListCell *cell = nullptr;
    foreach (cell, captured_tables(table)) {
        Relation part = table_open(lfirst_oid(cell), AccessShareLock);
        BlockNumber pages = 0;
        double rows = 0;
        double all_visible = 0;
        if (part->rd_rel->relkind == RELKIND_RELATION)
            estimate_rel_size(part, nullptr, &pages, &rows, &all_visible);
        total += rows;
        table_close(part, NoLock);
    }
    return static_cast<std::int64_t>(total);
}

Snapshots emit_snapshots(Backfill *backfill, int size)
{
    Relation table = try_table_open(backfill->table, RowShareLock);
    if (table == nullptr || owner_of_rule(main_trigger(table), table) != backfill->owner)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("table was dropped or has a new owner"), errhint("Start a new backfill."));
    backfill->reached_user_code = true;
    PushActiveSnapshot(GetTransactionSnapshot());
    List *triggers = describing_triggers(table);
    const std::span sources(static_cast<Source *>(palloc(sizeof(Source) * list_length(triggers))),
                            list_length(triggers));
    for (int i = 0; i < list_length(triggers); i++)
        sources[i] = compile_source(*static_cast<Trigger *>(list_nth(triggers, i)), table);
    if (std::ranges::any_of(sources, [](const Source &source) { return source.plan->serialize; }))
        size = std::min(size, single_key_limit());
    const Source &first = sources.front();
    if (size == 0) {
        warn_of_ignored_when(*first.trigger);
        warn_of_unread_children(backfill->table, "outbox.backfill()");
        warn_of_incomplete_lists(first.plan->entity);
    }

    Snapshots result{};
    if (sources.size() == 1) {
        result.event_type = first.rule.variant.count == 0 ? text_to_cstring(first.plan->event_types[insert]) : nullptr;
        result.entity_type = first.rule.entity.text();
    }
    MemoryContext caller = CurrentMemoryContext;
    SPI_connect();
    const pg::Caller context = enter_rule_context(backfill->owner, filter_path(first.rule));
    const Chunk chunk = lock_next_chunk(table, backfill->filter, size, &backfill->position);
    pg::leave_user_code(context);
    result.scanned = chunk.scanned;
    result.finished = chunk.scanned < size;
    for (const Source &source : sources)
        emit_rows(*backfill, source, table, chunk.rows, &result);
    for (const char **text : {&backfill->position.key, &backfill->position.after, &backfill->position.last})
        *text = *text != nullptr ? MemoryContextStrdup(caller, *text) : nullptr;
    SPI_finish();
    PopActiveSnapshot();
    table_close(table, NoLock);
    return result;
}

} // namespace outbox::capture
