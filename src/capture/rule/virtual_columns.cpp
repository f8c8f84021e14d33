#include "capture/rule/virtual_columns.hpp"

#include "capture/rule/rule_context.hpp"

extern "C" {
#include "access/htup_details.h"
#include "access/relation.h"
#include "catalog/partition.h"
#include "nodes/makefuncs.h"
#include "optimizer/optimizer.h"
}

namespace outbox::capture {

namespace {

bool uses_virtual_column(Node *expression, Relation table)
{
    ListCell *cell = nullptr;
    foreach (cell, pull_var_clause(expression, 0))
        if (const AttrNumber number = lfirst_node(Var, cell)->varattno;
            number > 0 && pg::is_virtual(TupleDescAttr(RelationGetDescr(table), number - 1)))
            return true;
    return false;
}

Node *renumber_columns(Node *expression, Relation from, Relation to)
{
    return static_cast<Node *>(linitial(map_partition_varattnos(lappend(NIL, expression), 1, to, from)));
}

Node *expression_of_column(Relation table, Oid written_for, int index)
{
    const FormData_pg_attribute *column = TupleDescAttr(RelationGetDescr(table), index);
    Var *reference = makeVar(1, column->attnum, column->atttypid, column->atttypmod, column->attcollation, 0);
    return expand_virtual_columns(reinterpret_cast<Node *>(reference), table, written_for);
}

void describe_column_error(void *name)
{
    errcontext("computing virtual column \"%s\" for an event", static_cast<const char *>(name));
    if (ERRCODE_TO_CATEGORY(geterrcode()) == ERRCODE_DATA_EXCEPTION)
        errhint("To correct or delete a row whose expression fails, give the rule \"on_failure\": \"record\", change "
                "the row, and call outbox.reconcile().");
}

} // namespace

Node *expand_virtual_columns(Node *expression, Relation table, Oid written_for)
{
    if (!uses_virtual_column(expression, table))
        return expression;
    Relation parent = relation_open(written_for, AccessShareLock);
    Node *expanded =
        renumber_columns(pg::expand_virtual(renumber_columns(expression, table, parent), parent), parent, table);
    relation_close(parent, AccessShareLock);
    return expanded;
}

List *stored_inputs(Relation table, Oid written_for, int index)
{
    return pull_var_clause(expression_of_column(table, written_for, index), 0);
}

void VirtualColumns::add(Relation table, Oid written_for, Oid owner, int index)
{
    if (!pg::is_virtual(TupleDescAttr(RelationGetDescr(table), index)) ||
        std::ranges::count(columns_, index, &Computed::index) > 0)
        return;
    table_ = RelationGetRelid(table);
    const pg::Caller context = enter_rule_context(owner, catalog_only);
    columns_.push_back(
        {index, compile_expression(expression_of_column(table, written_for, index), owner, catalog_only)});
    pg::leave_user_code(context);
}

Row VirtualColumns::row_of(TupleTableSlot *slot) const
{
    slot_getallattrs(slot);
    if (!OidIsValid(slot->tts_tableOid)) // a copy of a row lacks it, and an expression may use tableoid
        slot->tts_tableOid = table_;
    const auto values = pg::make_array<Datum>(slot->tts_nvalid);
    const auto nulls = pg::make_array<bool>(slot->tts_nvalid);
    std::copy_n(slot->tts_values, values.size(), values.begin());
    std::copy_n(slot->tts_isnull, nulls.size(), nulls.begin());
    for (const auto &[index, expression] : columns_) {
        Form_pg_attribute column = TupleDescAttr(slot->tts_tupleDescriptor, index);
        if (column->attgenerated == ATTRIBUTE_GENERATED_STORED) // by row_of_image()
            continue;
        ErrorContextCallback description{
            .previous = error_context_stack, .callback = describe_column_error, .arg = NameStr(column->attname)};
        error_context_stack = &description;
        const NullableDatum result = evaluate(expression, slot, column->attbyval, column->attlen);
        error_context_stack = description.previous;
        values[index] = result.value;
        nulls[index] = result.isnull;
    }
    return {.values = values.data(), .nulls = nulls.data()};
}

HeapTuple VirtualColumns::tuple_of(TupleTableSlot *slot) const
{
    const Row row = row_of(slot);
    return heap_form_tuple(slot->tts_tupleDescriptor, const_cast<Datum *>(row.values), const_cast<bool *>(row.nulls));
}

} // namespace outbox::capture
