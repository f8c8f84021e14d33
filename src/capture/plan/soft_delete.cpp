#include "capture/plan/soft_delete.hpp"

extern "C" {
#include "catalog/pg_type.h"
#include "parser/parse_coerce.h"
#include "rewrite/rewriteHandler.h"
#include "utils/date.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"
#include "utils/uuid.h"
}

namespace outbox::capture {

namespace {

RowState deleted_if(bool plausible)
{
    return plausible ? RowState::deleted : RowState::unknown;
}

RowState state_of_number(double number)
{
    return number == 0 ? RowState::live : deleted_if(number > 0);
}

// A real deletion time lies after 1970-01-01 in every time zone, and not years ahead.
RowState state_of_day(std::int64_t day)
{
    return deleted_if(day > UNIX_EPOCH_JDATE - POSTGRES_EPOCH_JDATE + 1 &&
                      day < GetCurrentTimestamp() / USECS_PER_DAY + 3653);
}

RowState state_by_type(Oid type, Datum value)
{
    switch (type) {
    case BOOLOID:
        return DatumGetBool(value) ? RowState::deleted : RowState::live;
    case INT2OID:
        return state_of_number(DatumGetInt16(value));
    case INT4OID:
        return state_of_number(DatumGetInt32(value));
    case INT8OID:
        return state_of_number(static_cast<double>(DatumGetInt64(value)));
    case FLOAT4OID:
        return state_of_number(DatumGetFloat4(value));
    case FLOAT8OID:
        return state_of_number(DatumGetFloat8(value));
    case NUMERICOID:
        return state_of_number(
            DatumGetFloat8(DirectFunctionCall1(numeric_float8, DirectFunctionCall1(numeric_sign, value))));
    case DATEOID:
        return state_of_day(DatumGetDateADT(value));
    case TIMESTAMPOID:
    case TIMESTAMPTZOID:
        return state_of_day(DatumGetTimestamp(value) / USECS_PER_DAY);
    case UUIDOID:
        return deleted_if(std::count(DatumGetUUIDP(value)->data, DatumGetUUIDP(value)->data + UUID_LEN, 0) < UUID_LEN);
    default: // such as 'N' or 'active'
        return RowState::unknown;
    }
}

// The default is inspected, not evaluated: it may call the user's functions.
bool is_live_default(Node *value)
{
    if (value == nullptr)
        return true;
    if (IsA(value, CoerceToDomain))
        return is_live_default(reinterpret_cast<Node *>(castNode(CoerceToDomain, value)->arg));
    if (IsA(value, FuncExpr)) {
        const auto *call = castNode(FuncExpr, value);
        return (call->funcformat == COERCE_EXPLICIT_CAST || call->funcformat == COERCE_IMPLICIT_CAST) &&
               is_live_default(static_cast<Node *>(linitial(call->args)));
    }
    if (!IsA(value, Const))
        return false;
    const auto *constant = castNode(Const, value);
    return constant->constisnull || state_by_type(constant->consttype, constant->constvalue) == RowState::live;
}

} // namespace

SoftDelete compile_soft_delete(const Rule &rule, Relation table)
{
    if (rule.soft_delete.count == 0)
        return {.index = -1};
    const int index = find_column(RelationGetDescr(table), rule.soft_delete.text());
    const FormData_pg_attribute *column = TupleDescAttr(RelationGetDescr(table), index);
    const Oid type = getBaseType(column->atttypid);
    const bool can_be_live = !column->attnotnull || type == BOOLOID || TypeCategory(type) == TYPCATEGORY_NUMERIC;
    const bool starts_live = column->attgenerated != '\0' || is_live_default(build_column_default(table, index + 1));
    return {.index = index, .type = type, .uses_sentinel = !can_be_live || !starts_live};
}

RowState state_of_value(const SoftDelete &column, Datum value)
{
    const RowState state = state_by_type(column.type, value);
    return column.uses_sentinel ? std::min(state, RowState::unknown) : state;
}

} // namespace outbox::capture
