// What only newer servers allow in a table's definition: SET EXPRESSION (17), and virtual generated columns, NOT NULL
// NOT VALID and NOT ENFORCED (18). Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/parsenodes.h"
#include "rewrite/rewriteHandler.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
}

namespace outbox::pg {

// The attgenerated of a column that is computed when it is read. A stored row holds null in its place.
inline constexpr char generated_virtual = 'v';

inline bool is_virtual(const FormData_pg_attribute *column)
{
    return column->attgenerated == generated_virtual;
}

inline bool is_virtual(Oid table, const char *column)
{
    const AttrNumber number = get_attnum(table, column);
    return number > 0 && get_attgenerated(table, number) == generated_virtual;
}

// Replaces the virtual columns of range table entry `varno` with their expressions.
inline Node *expand_virtual(Node *expression, [[maybe_unused]] Relation table, [[maybe_unused]] int varno = 1)
{
#if PG_VERSION_NUM >= 180000
    return expand_generated_columns_in_expr(expression, table, varno);
#else
    return expression;
#endif
}

// attnotnull alone speaks only for new rows, because the constraint may be NOT VALID.
inline bool is_never_null(TupleDesc columns, int index)
{
#if PG_VERSION_NUM >= 180000
    if (TupleDescCompactAttr(columns, index)->attnullability == ATTNULLABLE_INVALID)
        return false;
#endif
    return TupleDescAttr(columns, index)->attnotnull;
}

inline bool is_enforced([[maybe_unused]] const ConstrCheck &check)
{
#if PG_VERSION_NUM >= 180000
    return check.ccenforced;
#else
    return true;
#endif
}

inline bool is_enforced([[maybe_unused]] const ForeignKeyCacheInfo &key)
{
#if PG_VERSION_NUM >= 180000
    return key.conenforced;
#else
    return true;
#endif
}

inline bool sets_expression([[maybe_unused]] const AlterTableCmd &command)
{
#if PG_VERSION_NUM >= 170000
    return command.subtype == AT_SetExpression;
#else
    return false;
#endif
}

} // namespace outbox::pg
