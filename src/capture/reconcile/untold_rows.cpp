// The row as it is now is set against the last event of its entity, and the rule itself says what has become of it
// since: so what the rule does not tell of (columns that it leaves out or does not watch) makes no event here either.
// If the log has none that says what the row was, it is not known what has changed: the row is told as it is.
#include "capture/reconcile/untold_rows.hpp"

#include "capture/reconcile/known_events.hpp"
#include "capture/plan/key_order.hpp"
#include "capture/plan/payload.hpp"
#include "capture/plan/queries.hpp"
#include "capture/plan/table_source.hpp"
#include "capture/event/row_image.hpp"
#include "capture/event/tenants.hpp"
#include "capture/reconcile/told_row.hpp"
#include "capture/plan/tracked_table.hpp"
#include "capture/plan/value_context.hpp"

extern "C" {
#include "access/table.h"
#include "catalog/pg_type.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"
#include "utils/typcache.h"
}

namespace outbox::capture {

namespace {

constexpr long rows_at_a_time = 100;

// It is not certain if nothing is known of what the row was.
const char *reason_of(const Change &change)
{
    return change.before_unknown ? "perhaps changed" : "changed without event";
}

bool is_time(Relation table, int column)
{
    const Oid type = getBaseType(TupleDescAttr(RelationGetDescr(table), column)->atttypid);
    return type == TIMESTAMPTZOID || type == TIMESTAMPOID;
}

// `hint`: what to do if there is no such column.
const char *time_expression(Relation table, const char *column, const char *hint)
{
    const int place = find_column(RelationGetDescr(table), column);
    if (place < 0)
        ereport(ERROR, errcode(ERRCODE_UNDEFINED_COLUMN),
                errmsg("table \"%s\" has no column \"%s\"", RelationGetRelationName(table), column),
                errdetail("The column is needed to find changed or new rows."), errhint("%s", hint));
    if (!is_time(table, place))
        ereport(ERROR, errcode(ERRCODE_DATATYPE_MISMATCH),
                errmsg("column \"%s\" of table \"%s\" is not a timestamp", column, RelationGetRelationName(table)),
                errdetail("Its type is %s.", format_type_be(TupleDescAttr(RelationGetDescr(table), place)->atttypid)),
                errhint("Name a column of type timestamp with time zone, or of timestamp, which is read as UTC."));
    return psprintf("t.%s::timestamptz", quote_identifier(column));
}

// LEFT JOIN (...) AS list_N, with the time of the latest change of each entity's list.
const char *join_of_list(const Rule &rule, const EntityPlan &entity, int number, Relation table, const char *updated_at)
{
    const Value &key = rule.lists[number].key;
    const char *columns = comma_list(key.count, [&](int i) { return quote_identifier(key.items[i]); });
    const char *aliases = comma_list(key.count, [](int i) { return psprintf("key_%d", i); });
    StringInfo sql = makeStringInfo();
    appendStringInfo(
        sql,
        "LEFT JOIN (SELECT max(%1$s::timestamptz), %2$s FROM %3$s WHERE %1$s::timestamptz >= $1 GROUP BY %2$s)"
        " AS list_%4$d (changed_at, %5$s) ON true",
        quote_identifier(updated_at), columns, from_item(table), number, aliases);
    for (int i = 0; i < key.count; i++) {
        const Oid type = entity.key.columns[i].type;
        appendStringInfo(sql, " AND t.%s %s list_%d.key_%d", quote_identifier(rule.entity_id.items[i]),
                         qualified_operator(lookup_type_cache(type, TYPECACHE_EQ_OPR)->eq_opr), number, i);
    }
    return sql->data;
}

Portal open_rows(Relation table, const ChangedRows &rows)
{
    Oid types[] = {TIMESTAMPTZOID};
    Datum values[] = {TimestampTzGetDatum(rows.since)};
    const char *is_new = rows.created_at != nullptr ? psprintf("coalesce(%s >= $1, false)", rows.created_at) : "false";
    const char *sql = psprintf("SELECT %s, %s, %s FROM %s %s WHERE %s >= $1", whole_row(table), rows.updated_at, is_new,
                               from_item(table, "t"), rows.joins, rows.updated_at);
    return SPI_cursor_open_with_args(nullptr, sql, 1, types, values, nullptr, true, 0);
}

// Calls body(row, changed_at, is_new) for each.
template <typename F>
void for_each_row(const Reconciliation &run, const ChangedRows &rows, F &&body)
{
    Portal cursor = open_rows(run.table, rows);
    for (;;) {
        SPI_cursor_fetch(cursor, true, rows_at_a_time);
        SPITupleTable *fetched = SPI_tuptable;
        const std::uint64_t count = SPI_processed;
        if (count == 0)
            break;
        for (std::uint64_t i = 0; i < count; i++) {
            bool is_null = false;
            const auto value = [&](int column) {
                return SPI_getbinval(fetched->vals[i], fetched->tupdesc, column, &is_null);
            };
            body(value(1), DatumGetTimestampTz(value(2)), DatumGetBool(value(3)));
        }
        SPI_freetuptable(fetched);
    }
    SPI_cursor_close(cursor);
}

// text[]. A row whose entity cannot be told fails when its event is made.
Datum entities_of_rows(const Reconciliation &run, const ChangedRows &rows)
{
    MemoryContext caller = CurrentMemoryContext;
    ArrayBuildState *entities = initArrayResult(TEXTOID, caller, false);
    for_each_row(run, rows, [&](Datum row, TimestampTz, bool) {
        MemoryContextReset(run.row_memory);
        MemoryContextSwitchTo(run.row_memory);
        const text *entity = nullptr;
        (void)pg::attempt([&] { entity = entity_id_of(run, slot_of_row(run.table, row)); });
        if (entity != nullptr)
            accumArrayResult(entities, PointerGetDatum(entity), false, TEXTOID, caller);
        MemoryContextSwitchTo(caller);
    });
    return makeArrayResult(entities, caller);
}

// Only if the verb is that of no other change.
bool tells_of_end(const CapturePlan &plan, std::string_view event_type)
{
    return plan.reports_removals &&
           event_type.ends_with(psprintf(".%s", plan.verbs[static_cast<int>(Operation::remove)]));
}

// A row that no event is known to have told of. Of a new one that is deleted already nobody has heard, nor need they.
bool take_as_it_is(const CapturePlan &plan, TupleTableSlot *present, bool is_new, Change *change)
{
    if (!meets_condition(plan, present))
        return false;
    *change = change_of_present(plan, present, is_new ? Operation::insert : Operation::update);
    return !is_new || change->operation != Operation::remove;
}

text *plain_payload(const Reconciliation &run, TupleTableSlot *row)
{
    const ValueContext values(*run.plan);
    const Change change = change_of_rows(*run.plan, nullptr, row);
    Answers answers{};
    if (run.plan->has_lists)
        answers.lists = lists_of(*run.plan, change, Purpose::log);
    text *payload = write_payload(run.plan, change, &answers);
    values.leave();
    return payload;
}

Told told_by(const Reconciliation &run, log::EventId event, const text *now)
{
    return run.knows_events ? compare_with_event(event, now) : Told{};
}

// The lists among the members that differ from the last event, as that had them. Null: none.
const char *previous_lists(const CapturePlan &plan, Jsonb *changed)
{
    const char *members = nullptr;
    for (const ListPlan &list : plan.entity->lists) {
        JsonbValue items;
        if (changed != nullptr && getKeyJsonValueFromContainer(&changed->root, list.name,
                                                               static_cast<int>(strlen(list.name)), &items) != nullptr)
            members = psprintf("%s%s%s", members != nullptr ? members : "", list.member.data(),
                               JsonbToCString(nullptr, &JsonbValueToJsonb(&items)->root, 0));
    }
    return members;
}

// Returns false if the event, or the rule, has nothing to add to what the event told.
bool find_change_since(const Reconciliation &run, log::EventId event, TupleTableSlot *present, Change *change)
{
    const CapturePlan &plan = *run.plan;
    const Told told = told_by(run, event, plain_payload(run, present));
    TupleTableSlot *before = present;
    if (told.is_clear && told.changed != nullptr)
        before = told_row(plan, run.table, present, told.changed);
    if (!told.is_clear || before == nullptr)
        return take_as_it_is(plan, present, false, change);

    if (tells_of_end(plan, told.event_type)) {
        if (is_soft_deleted(plan, row_of(plan, present)))
            return false;
        if (!is_soft_deleted(plan, row_of(plan, before)))
            before = nullptr;
    }
    change->before_is_rebuilt = true;
    if (!plan.has_lists)
        return find_change(plan, {.before = before, .after = present}, change);
    const char *lists = previous_lists(plan, told.changed);
    if (!find_net_change(plan, {.before = before, .after = present}, lists != nullptr, change))
        return false;
    change->previous_lists = change->old_row != nullptr && change->new_row != nullptr ? lists : nullptr;
    return true;
}

// By a rule that tells of another row, in whose place this one stands. That row's last event may have told it all.
bool make_of_another(const Reconciliation &run, log::EventId last, TupleTableSlot *present, bool is_new,
                     Emitted *emitted)
{
    Change change = change_of_present(*run.plan, present, is_new ? Operation::insert : Operation::update);
    if (!meets_condition(*run.plan, present))
        change = change_of_gone(*run.plan, present);
    if (!make(run, change, emitted))
        return false;
    if (last.value != 0)
        if (const Told told = told_by(run, last, emitted->event.payload); told.is_clear) {
            change.before_unknown = false;
            if (told.changed == nullptr)
                return false;
        }
    emitted->reason = reason_of(change);
    return true;
}

// The last event belongs to another tenant, so none of its values is used.
bool make_of_moved(const Reconciliation &run, const log::NewEvent &former, TupleTableSlot *present, Emitted *emitted)
{
    const CapturePlan &plan = *run.plan;
    const bool is_met = meets_condition(plan, present);
    const bool reports_updates = plan.event_types[static_cast<int>(Operation::update)] != nullptr;
    const Change change =
        is_met ? change_of_present(plan, present, reports_updates ? Operation::update : Operation::insert)
               : change_of_gone(plan, present);
    if (!make(run, change, emitted))
        return false;
    if (!is_met)
        emitted->event.payload = identity_payload(plan.identity, change.row);
    mark_move_from(plan, former, change.row, &emitted->event);
    emitted->reason = "changed without event";
    return true;
}

bool make_untold(const Reconciliation &run, log::EventId last, TupleTableSlot *present, bool is_new, Emitted *emitted)
{
    if (last.value != 0 && run.plan->tenants.any() && (run.plan->reports_removals || !run.plan->tells_of_another))
        if (const auto former = context_of_event(last);
            former && other_tenants(*former, context_of(*run.plan, row_of(*run.plan, present))).any())
            return make_of_moved(run, *former, present, emitted);
    if (run.plan->tells_of_another)
        return make_of_another(run, last, present, is_new, emitted);
    Change change;
    const bool found = last.value != 0 ? find_change_since(run, last, present, &change)
                                       : take_as_it_is(*run.plan, present, is_new, &change);
    emitted->reason = found ? reason_of(change) : nullptr;
    return found && make(run, change, emitted);
}

void emit_if_untold(const Reconciliation &run, const KnownEvents &known, TupleTableSlot *row, TimestampTz changed_at,
                    bool is_new, Emitted *emitted)
{
    const text *entity_id = entity_id_of(run, row);
    if (has_event_since(known, entity_id, changed_at))
        return;
    TupleTableSlot *present =
        find_and_lock(run.lookup, image_of_row(run.table, RelationGetRelid(run.table), row, run.lookup.identity));
    // The lock of the row does not stop the writers of its lists.
    if (present != nullptr && run.plan->has_lists)
        lock_key(entity_key_of(*run.plan, row_of(*run.plan, present)));
    catch_up(known);
    // Whoever has deleted it, or changed it in the meantime, has told so.
    if (present == nullptr || has_event_since(known, entity_id, changed_at))
        return;
    if (!passes_when(*run.trigger, run.table, {.after = present}) ||
        !make_untold(run, latest_event(known, entity_id), present, is_new, emitted))
        return;
    append(run, emitted);
    add_own_event(known, entity_id);
}

} // namespace

ChangedRows changed_rows(Relation table, TimestampTz since, const char *updated_at, const char *created_at)
{
    const int default_created_at = find_column(RelationGetDescr(table), "created_at");
    if (created_at == nullptr && default_created_at >= 0 && is_time(table, default_created_at))
        created_at = "created_at";
    return {.since = since,
            .updated_at = time_expression(table, updated_at,
                                          "Name the column in updated_at. Without one, leave since out: only recorded "
                                          "failures are reconciled then."),
            .created_at = created_at != nullptr ? time_expression(table, created_at,
                                                                  "Name another column in created_at, or leave it out.")
                                                : nullptr,
            .joins = ""};
}

void add_list_changes(ChangedRows *rows, const Rule &rule, const EntityPlan &entity, const char *updated_at)
{
    for (int number = 0; number < static_cast<int>(rule.lists.size()); number++) {
        Relation table = table_open(entity.lists[number].table, AccessShareLock);
        const int place = find_column(RelationGetDescr(table), updated_at);
        if (place >= 0 && is_time(table, place)) {
            rows->joins = psprintf("%s %s", rows->joins, join_of_list(rule, entity, number, table, updated_at));
            rows->updated_at = psprintf("greatest(%s, list_%d.changed_at)", rows->updated_at, number);
        }
        table_close(table, NoLock);
    }
}

std::int64_t reconcile_changed_rows(Reconciliation *run, const ChangedRows &rows)
{
    const KnownEvents known = read_events_of(run->plan->entity_type, entities_of_rows(*run, rows));
    run->knows_events = may_know_events(run->plan->owner, run->plan->entity_type);
    std::int64_t count = 0;
    for_each_row(*run, rows, [&](Datum row, TimestampTz changed_at, bool is_new) {
        (void)for_one_row(run, &count, [&](Emitted *emitted) {
            emit_if_untold(*run, known, slot_of_row(run->table, row), changed_at, is_new, emitted);
        });
    });
    return count;
}

} // namespace outbox::capture
