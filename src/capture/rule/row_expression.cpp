#include "capture/rule/row_expression.hpp"

#include "capture/json/canonical_settings.hpp"
#include "capture/rule/rule_context.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "access/transam.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
}

namespace outbox::capture {

namespace {

// quote_ident() looks at quote_all_identifiers; no other function that the server calls immutable looks at a setting.
bool is_function_with_context(Oid function, void *)
{
    return function >= FirstNormalObjectId || function == F_QUOTE_IDENT;
}

// The text of some types, such as bytea and float8, is immutable to the server though settings say how it is written.
bool writes_by_settings(Node *node)
{
    List *looked_into = NIL;
    if (IsA(node, CoerceViaIO))
        return settings_of_type(exprType(reinterpret_cast<Node *>(castNode(CoerceViaIO, node)->arg)), &looked_into) !=
               0;
    return IsA(node, XmlExpr) || pg::compat::is_sql_json(node);
}

bool needs_context(Node *node, void *context)
{
    if (node == nullptr)
        return false;
    if (IsA(node, CoerceToDomain) || writes_by_settings(node) ||
        check_functions_in_node(node, is_function_with_context, nullptr))
        return true;
    return pg::compat::walk_tree(node, needs_context, context);
}

Evaluation prepare(Expr *expression)
{
    return {.state = ExecInitExpr(expression, nullptr), .context = CreateStandaloneExprContext()};
}

NullableDatum result_of(const Evaluation &evaluation, TupleTableSlot *row, bool by_value, int length)
{
    ResetExprContext(evaluation.context);
    evaluation.context->ecxt_scantuple = row;
    bool is_null = false;
    const Datum value = ExecEvalExprSwitchContext(evaluation.state, evaluation.context, &is_null);
    return {.value = is_null || by_value ? value : datumCopy(value, false, length), .isnull = is_null};
}

} // namespace

RowExpression compile_expression(Node *analyzed, Oid owner, const char *search_path)
{
    RowExpression compiled{.expression = expression_planner(reinterpret_cast<Expr *>(analyzed)),
                           .owner = owner,
                           .search_path = search_path};
    compiled.needs_context = needs_context(reinterpret_cast<Node *>(compiled.expression), nullptr);
    if (!compiled.needs_context)
        compiled.evaluation = prepare(compiled.expression);
    return compiled;
}

NullableDatum evaluate(const RowExpression &expression, TupleTableSlot *row, bool by_value, int length)
{
    if (likely(!expression.needs_context))
        return result_of(expression.evaluation, row, by_value, length);
    const pg::Caller context = enter_rule_context(expression.owner, expression.search_path);
    const Evaluation evaluation = prepare(expression.expression);
    const NullableDatum result = result_of(evaluation, row, by_value, length);
    FreeExprContext(evaluation.context, true);
    pg::leave_user_code(context);
    return result;
}

} // namespace outbox::capture
