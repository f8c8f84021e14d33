#include "capture/event/failure.hpp"

#include "capture/event/row_image.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/hypertable.hpp"
#include "log/as_owner.hpp"
#include "log/write/append.hpp"
#include "log/write/insert.hpp"
#include "pg/attempt.hpp"
#include "pg/typed_query.hpp"
#include "stats/capture_counts.hpp"

extern "C" {
#include "access/xact.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/xid8.h"
}

namespace outbox::capture {

namespace {

void want(const Value &names, TupleDesc columns, bool *wanted)
{
    for (int i = 0; i < names.count; i++)
        if (const int place = find_column(columns, names.items[i]); place >= 0)
            wanted[place] = true;
}

// Which row of the table it is.
Value identifying_columns(Relation table, const Rule &rule)
{
    const Value key = key_columns(table);
    return key.count > 0 ? key : rule.entity_id;
}

// What the event would be made of. What the rule leaves out may be meant to be kept out of the log; but SQL of the rule
// may look at any column.
bool *wanted_columns(Relation table, const Rule &rule)
{
    TupleDesc columns = RelationGetDescr(table);
    auto *wanted = static_cast<bool *>(palloc0(columns->natts));
    for (int i = 0; i < columns->natts; i++) {
        Form_pg_attribute column = TupleDescAttr(columns, i);
        wanted[i] = (rule.has_sql() && is_stored(column)) || rule.captures(column);
    }
    want(identifying_columns(table, rule), columns, wanted);
    for (const Value *names : {&rule.entity_id, &rule.ordering_key, &rule.soft_delete, &rule.workspace_id,
                               &rule.project_id, &rule.initiator_id})
        want(*names, columns, wanted);
    return wanted;
}

// A row too large for a JSON value leaves no image.
Jsonb *try_image(Relation table, Oid written_for, TupleTableSlot *row, const bool *wanted)
{
    Jsonb *image = nullptr;
    (void)pg::attempt([&] { image = image_of_row(table, written_for, row, wanted); });
    return image;
}

const char *name_of(Operation operation)
{
    switch (operation) {
    case Operation::insert:
        return "insert";
    case Operation::update:
        return "update";
    case Operation::remove:
        return "delete";
    case Operation::truncate:
        return "truncate";
    }
    pg_unreachable();
}

// What the event would have told of the row. An update may have brought the row into the rule's condition, or out of
// it: then the old row is told about, and nobody is to hear of the new one.
struct Owed {
    Operation operation;
    TupleTableSlot *row;
};

Owed what_was_to_tell(const CapturePlan *plan, RowVersions rows)
{
    Change change;
    bool found = false;
    if (plan != nullptr)
        (void)pg::attempt([&] { found = find_change(*plan, rows, &change); });
    if (found)
        rows = {.before = change.old_row, .after = change.new_row};
    if (rows.after == nullptr)
        return {.operation = Operation::remove, .row = rows.before};
    return {.operation = rows.before == nullptr ? Operation::insert : Operation::update, .row = rows.after};
}

// Once for each table and command of the client, however many partitions and statements of functions there are in it.
bool is_first_failure(Oid table)
{
    static TimestampTz command;
    static List *failed;
    if (command != GetCurrentStatementStartTimestamp()) {
        command = GetCurrentStatementStartTimestamp();
        list_free(failed);
        failed = NIL;
    }
    if (list_member_oid(failed, table))
        return false;
    MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
    failed = lappend_oid(failed, table);
    MemoryContextSwitchTo(caller);
    return true;
}

text *optional_text(const char *string)
{
    return string != nullptr ? cstring_to_text(string) : nullptr;
}

// Each tenant that has had the row waits for news of it.
bool *key_of_failure(Relation table, const Rule &rule)
{
    TupleDesc columns = RelationGetDescr(table);
    auto *key = static_cast<bool *>(palloc0(columns->natts));
    for (const Value &names : {identifying_columns(table, rule), rule.workspace_id, rule.project_id})
        want(names, columns, key);
    if (rule.data_query.count > 0) // two entities may wait for news of one row
        want(rule.entity_id, columns, key);
    return key;
}

// It needs no plan, which a broken rule lacks.
bool changes_tenant(Relation table, const Rule &rule, const RowVersions &rows)
{
    auto *wanted = static_cast<bool *>(palloc0(RelationGetNumberOfAttributes(table)));
    for (const Value &names : {rule.workspace_id, rule.project_id})
        want(names, RelationGetDescr(table), wanted);
    Jsonb *before = try_image(table, rule.table, rows.before, wanted);
    Jsonb *after = try_image(table, rule.table, rows.after, wanted);
    return before != nullptr && after != nullptr && compareJsonbContainers(&before->root, &after->root) != 0;
}

log::EventId insert_failure(const TriggerData &call, const Rule &rule, const Owed &owed, const ErrorData &error)
{
    Relation table = call.tg_relation;
    // TimescaleDB drops a chunk without firing the event trigger that would discard its failures.
    const Oid hypertable = hypertable_of_trigger(RelationGetRelid(table), call.tg_trigger->tgname);
    const Oid target = OidIsValid(hypertable) ? hypertable : RelationGetRelid(table);
    const log::EventId id = log::take_id();
    const log::NamedValue values[] = {
        {.column = "id", .value = Int64GetDatum(id.value)},
        {.column = "failed_at", .value = TimestampTzGetDatum(GetCurrentTimestamp())},
        {.column = "xid", .value = FullTransactionIdGetDatum(GetTopFullTransactionId())},
        {.column = "target", .value = ObjectIdGetDatum(target)},
        log::NamedValue::of("operation", cstring_to_text(name_of(owed.operation))),
        log::NamedValue::of("row_key", try_image(table, rule.table, owed.row, key_of_failure(table, rule))),
        log::NamedValue::of("row_data", try_image(table, rule.table, owed.row, wanted_columns(table, rule))),
        log::NamedValue::of("sqlstate", cstring_to_text(unpack_sql_state(error.sqlerrcode))),
        log::NamedValue::of("message", cstring_to_text(error.message != nullptr ? error.message : "")),
        log::NamedValue::of("detail", optional_text(error.detail)),
        log::NamedValue::of("hint", optional_text(error.hint)),
        log::NamedValue::of("context", optional_text(error.context)),
    };
    log::insert_row("capture_failure", values, std::size(values));
    return id;
}

} // namespace

log::EventId record_failure(const TriggerData &call, const CapturePlan *plan, const RowVersions &rows,
                            const ErrorData &error)
{
    Relation table = call.tg_relation;
    Rule rule = parse_trigger_rule(*call.tg_trigger);
    rule.table = plan != nullptr ? plan->table : table_of_rule(*call.tg_trigger, table);
    complete_tenants(&rule, rule.table);
    const Owed owed = what_was_to_tell(plan, rows);
    if (owed.operation == Operation::update && rule.tenants().any() && changes_tenant(table, rule, rows))
        (void)insert_failure(call, rule, {.operation = Operation::remove, .row = rows.before}, error);
    const log::EventId id = insert_failure(call, rule, owed, error);
    stats::count_capture(RelationGetRelid(table), stats::CaptureCount::failures);
    return id;
}

void move_failure(log::EventId id)
{
    static pg::Query<> update("UPDATE outbox.capture_failure SET id = $2 WHERE id = $1");
    const log::EventId now = log::take_id();
    pg::entry([&] { log::as_owner([&] { (void)update({id.value, now.value}); }); });
}

void warn_once(Oid table, const ErrorData &error)
{
    if (!is_first_failure(table))
        return;
    ereport(WARNING, errcode(error.sqlerrcode),
            errmsg("changes of table \"%s\" were not captured", get_rel_name(table)),
            errdetail("The first error: %s", error.message != nullptr ? error.message : "none given"),
            errhint("See outbox.capture_failure, fix the cause, and call outbox.reconcile()."));
}

} // namespace outbox::capture
