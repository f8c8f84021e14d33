// outbox.preview(): the event that a change would make, by the very code that makes events, without making it: no id is
// taken, no key is locked, nothing is written.
//
// Server regime.
#include "capture/event/new_event.hpp"
#include "capture/lists/entity_plan.hpp"
#include "capture/rule/rule_context.hpp"
#include "capture/rule/target.hpp"
#include "capture/plan/tracked_table.hpp"
#include "capture/lists/list_table.hpp"
#include "capture/write/list_preview.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "access/relation.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "executor/nodeModifyTable.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/jsonb.h"
#include "utils/tuplestore.h"
}

namespace outbox::capture {

namespace {

struct OperationName {
    const char *name;
    Operation operation;
    bool old_row;
    bool new_row;
    int trigger_type;
};

constexpr OperationName operations[] = {
    {"insert", Operation::insert, false, true, TRIGGER_TYPE_INSERT},
    {"update", Operation::update, true, true, TRIGGER_TYPE_UPDATE},
    {"delete", Operation::remove, true, false, TRIGGER_TYPE_DELETE},
    {"truncate", Operation::truncate, false, false, TRIGGER_TYPE_TRUNCATE},
};

const OperationName &parse_operation(const char *name)
{
    for (const OperationName &known : operations)
        if (pg_strcasecmp(known.name, name) == 0)
            return known;
    ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("unknown operation \"%s\"", name),
            errhint("Known operations: insert, update, delete, truncate."));
    pg_unreachable();
}

void check_rows(const OperationName &operation, bool old_row, bool new_row)
{
    if (operation.old_row == old_row && operation.new_row == new_row)
        return;
    ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
            errmsg("operation \"%s\" does not match the given rows", operation.name),
            errhint("insert has a new row, delete an old one, update both, truncate none; the others are null."));
}

// jsonb_populate_record() takes no notice of other members, so a misspelt column would be null without a word.
void check_members(Relation table, Jsonb *json)
{
    if (!JB_ROOT_IS_OBJECT(json))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("a row must be a JSON object"),
                errhint("Give its columns by name, such as {\"id\": 1}."));
    JsonbValue name;
    JsonbValue value;
    JsonbIterator *iterator = JsonbIteratorInit(&json->root);
    (void)JsonbIteratorNext(&iterator, &name, false);
    while (JsonbIteratorNext(&iterator, &name, true) == WJB_KEY) {
        (void)JsonbIteratorNext(&iterator, &value, true);
        const char *column = pnstrdup(name.val.string.val, name.val.string.len);
        if (find_column(RelationGetDescr(table), column) < 0)
            ereport(ERROR, errcode(ERRCODE_UNDEFINED_COLUMN),
                    errmsg("table \"%s\" has no column \"%s\" to preview", RelationGetRelationName(table), column),
                    errhint("Columns that can be captured: %s.", list_columns(RelationGetDescr(table))));
    }
}

// Generated columns are the server's to fill, whatever was given.
TupleTableSlot *stored_row(Relation table, Datum row)
{
    TupleTableSlot *slot = slot_of_row(table, row);
    const TupleConstr *constraints = RelationGetDescr(table)->constr;
    if (constraints == nullptr || !constraints->has_generated_stored)
        return slot;
    EState *state = CreateExecutorState();
    ResultRelInfo *target = makeNode(ResultRelInfo);
    InitResultRelInfo(target, table, 0, nullptr, 0);
    ExecComputeStoredGenerated(target, state, slot, CMD_INSERT);
    FreeExecutorState(state);
    return slot;
}

// What the new row leaves out is taken from the old one.
Datum given_row(Relation table, Datum base, bool no_base, Datum json)
{
    check_members(table, DatumGetJsonbP(json));
    return row_of_json(table, base, no_base, json);
}

void put_event(ReturnSetInfo *result, const log::NewEvent &event)
{
    const text *initiator_type =
        event.initiator_type != nullptr ? event.initiator_type : cstring_to_text(log::default_initiator_type);
    const text *fields[] = {event.event_type, event.entity_type,   event.entity_id,  event.ordering_key,
                            event.payload,    event.workspace_id,  event.project_id, event.initiator_id,
                            initiator_type,   event.schema_version};
    Datum values[std::size(fields)];
    bool nulls[std::size(fields)];
    for (std::size_t i = 0; i < std::size(fields); i++) {
        values[i] = PointerGetDatum(fields[i]);
        nulls[i] = fields[i] == nullptr;
    }
    tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
}

void preview_change(CapturePlan *plan, Relation table, const Change &change, ReturnSetInfo *result)
{
    log::NewEvent event;
    if (make_event(plan, change, table, Purpose::preview, &event))
        put_event(result, event);
}

void preview_rows(const Trigger &trigger, Relation table, const RowVersions &rows, ReturnSetInfo *result)
{
    CapturePlan *plan = plan_of(trigger, table);
    warn_of_incomplete_lists(plan->entity);
    RowVersions parts[2];
    const int count = passes_when(trigger, table, rows) ? split(*plan, rows, parts) : 0;
    Change change;
    for (int i = 0; i < count; i++)
        if (plan->coalesces ? find_net_change(*plan, parts[i], false, &change) : find_change(*plan, parts[i], &change))
            preview_change(plan, table, change, result);
}

RowVersions given_rows(Relation table, const OperationName &operation, Datum old_json, Datum new_json)
{
    const Datum old_row = operation.old_row ? given_row(table, Datum{0}, true, old_json) : Datum{0};
    const Datum new_row = operation.new_row ? given_row(table, old_row, !operation.old_row, new_json) : Datum{0};
    return {.before = operation.old_row ? stored_row(table, old_row) : nullptr,
            .after = operation.new_row ? stored_row(table, new_row) : nullptr};
}

// The OIDs of the caller's tables that have a list in this one.
List *parents_of(Relation table)
{
    List *parents = NIL;
    ListCell *cell = nullptr;
    foreach (cell, list_triggers(table))
        if (const Oid parent = static_cast<Trigger *>(lfirst(cell))->tgconstrrelid;
            pg::compat::owns_table(parent, GetUserId()))
            parents = list_append_unique_oid(parents, parent);
    return parents;
}

void preview(Relation table, const OperationName &operation, Datum old_json, Datum new_json, ReturnSetInfo *result)
{
    List *parents = operation.operation != Operation::truncate ? parents_of(table) : NIL;
    const bool only_in_lists = parents != NIL && capture_triggers(table) == NIL;
    // What the owner has put into the rule and the types must not run as a superuser who looks at it.
    const pg::Caller context = enter_rule_context(
        only_in_lists ? table->rd_rel->relowner : owner_of_rule(main_trigger(table), table), catalog_only);
    const RowVersions rows = given_rows(table, operation, old_json, new_json);
    ListCell *cell = nullptr;
    if (operation.operation == Operation::truncate)
        preview_change(plan_of(main_trigger(table), table), table, truncation(), result);
    else
        foreach (cell, capture_triggers(table, operation.trigger_type))
            preview_rows(*static_cast<Trigger *>(lfirst(cell)), table, rows, result);
    pg::leave_user_code(context);
    foreach (cell, parents)
        for (const log::NewEvent &event : preview_list_change(lfirst_oid(cell), table, rows))
            put_event(result, event);
}

} // namespace

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_preview)

Datum outbox_preview(PG_FUNCTION_ARGS)
{
    using namespace outbox::capture;
    enum : int { target, op, old_json, new_json };

    outbox::pg::require_arguments(fcinfo, {"target", "op"});
    const OperationName &operation = parse_operation(text_to_cstring(PG_GETARG_TEXT_PP(op)));
    check_rows(operation, !PG_ARGISNULL(old_json), !PG_ARGISNULL(new_json));
    outbox::pg::compat::init_materialized_srf(fcinfo);

    Relation table = open_tracked(PG_GETARG_OID(target));
    preview(table, operation, PG_GETARG_DATUM(old_json), PG_GETARG_DATUM(new_json),
            reinterpret_cast<ReturnSetInfo *>(fcinfo->resultinfo));
    relation_close(table, AccessShareLock);
    return Datum{0};
}
