#include "capture/rule/condition.hpp"

#include "capture/json/canonical_settings.hpp"
#include "capture/rule/rule_context.hpp"
#include "capture/rule/search_path.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "access/sysattr.h"
#include "access/transam.h"
#include "executor/executor.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parse_clause.h"
#include "parser/parse_collate.h"
#include "parser/parse_relation.h"
#include "parser/parser.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

[[noreturn]] void refuse(const char *detail, const char *hint)
{
    ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("the rule's \"condition\" cannot be used"),
            errdetail("%s", detail), errhint("%s", hint));
    pg_unreachable();
}

// Errors point into the condition, not into the statement that the user has sent.
void describe_error(void *sql)
{
    if (const int position = geterrposition(); position > 0) {
        errposition(0);
        internalerrposition(position);
        internalerrquery(static_cast<const char *>(sql));
    }
    errcontext("rule key \"condition\"");
}

// The parser takes what may follow SELECT; nothing but one expression is wanted.
Node *parse_expression(const char *sql)
{
    auto *select = castNode(SelectStmt, linitial_node(RawStmt, raw_parser(sql, RAW_PARSE_PLPGSQL_EXPR))->stmt);
    SelectStmt *plain = makeNode(SelectStmt);
    plain->targetList = select->targetList;
    if (list_length(select->targetList) != 1 || !equal(plain, select))
        refuse("It is more than one expression.",
               "Give an expression over the table's columns, such as \"kind = 'a'\".");
    Node *expression = linitial_node(ResTarget, select->targetList)->val;
    // Only a list of columns may be a star: elsewhere the server's analysis does not expect one.
    if (IsA(expression, ColumnRef) && IsA(llast(castNode(ColumnRef, expression)->fields), A_Star))
        refuse("It is the whole row.", "Use columns that are stored in the table.");
    return expression;
}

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

// Turns each XML expression into a COALESCE of its arguments, with the same type.
bool reduce_xml_to_arguments(Node *node, void *context)
{
    if (node == nullptr)
        return false;
    if (IsA(node, XmlExpr)) {
        static_assert(sizeof(CoalesceExpr) <= sizeof(XmlExpr));
        const XmlExpr *xml = castNode(XmlExpr, node);
        const CoalesceExpr arguments{
            .xpr = {T_CoalesceExpr}, .coalescetype = exprType(node), .args = list_concat(xml->named_args, xml->args)};
        memcpy(node, &arguments, sizeof(arguments));
    }
    return pg::compat::walk_tree(node, reduce_xml_to_arguments, context);
}

// Newer servers count xmlelement() as mutable, but a rule fixes the settings that it depends on. Refusing it would
// block the writes to a table after pg_upgrade.
bool is_mutable(const Node *expression)
{
    auto *copy = static_cast<Node *>(copyObjectImpl(expression));
    (void)reduce_xml_to_arguments(copy, nullptr);
    return contain_mutable_functions(copy);
}

void check_references(Node *expression, Relation table)
{
    Bitmapset *columns = nullptr;
    pull_varattnos(expression, 1, &columns);
    for (int member = -1; (member = bms_next_member(columns, member)) >= 0;) {
        const int number = member + FirstLowInvalidHeapAttributeNumber;
        if (number <= 0 || !can_capture(TupleDescAttr(RelationGetDescr(table), number - 1)))
            refuse("It refers to a system column, to a column that is computed when it is read, or to the whole row.",
                   "Use columns that are stored in the table.");
    }
    if (is_mutable(expression))
        refuse("It calls a function that is not immutable.", "Use only immutable functions and operators.");
}

// The table goes by the name of the one that the rule was written for, also if it is a partition of that.
Expr *analyze(const char *sql, Relation table, Oid written_for)
{
    ParseState *state = make_parsestate(nullptr);
    state->p_sourcetext = sql;
    Alias *name = makeAlias(get_rel_name(written_for), NIL);
    ParseNamespaceItem *row = addRangeTableEntryForRelation(state, table, AccessShareLock, name, false, false);
    addNSItemToQuery(state, row, false, true, true);
    Node *expression = transformWhereClause(state, parse_expression(sql), EXPR_KIND_TRIGGER_WHEN, "condition");
    assign_expr_collations(state, expression);
    check_references(expression, table);
    free_parsestate(state);
    return expression_planner(reinterpret_cast<Expr *>(expression));
}

Evaluation prepare(const Condition &condition)
{
    return {.state = ExecInitExpr(condition.expression, nullptr), .context = CreateStandaloneExprContext()};
}

bool evaluate(const Evaluation &evaluation, TupleTableSlot *row)
{
    ResetExprContext(evaluation.context);
    evaluation.context->ecxt_scantuple = row;
    bool is_null = false;
    const Datum result = ExecEvalExprSwitchContext(evaluation.state, evaluation.context, &is_null);
    return !is_null && DatumGetBool(result);
}

} // namespace

Condition *compile_condition(const Rule &rule, Relation table)
{
    if (rule.condition.count == 0)
        return nullptr;
    auto *condition = static_cast<Condition *>(palloc(sizeof(Condition)));
    condition->owner = rule.owner;
    condition->search_path = effective_search_path(rule, list_make1_oid(RelationGetRelid(table)));
    // Constants are read now, by the settings that hold now; and functions of constants are called.
    const pg::Caller context = enter_rule_context(condition->owner, condition->search_path);
    ErrorContextCallback description{
        .previous = error_context_stack, .callback = describe_error, .arg = const_cast<char *>(rule.condition.text())};
    error_context_stack = &description;
    Expr *expression = analyze(rule.condition.text(), table, rule.table);
    condition->needs_context = needs_context(reinterpret_cast<Node *>(expression), nullptr);
    condition->expression = expression;
    if (!condition->needs_context)
        condition->evaluation = prepare(*condition);
    error_context_stack = description.previous;
    pg::leave_user_code(context);
    return condition;
}

bool meets(const Condition &condition, TupleTableSlot *row)
{
    if (likely(!condition.needs_context))
        return evaluate(condition.evaluation, row);
    const pg::Caller context = enter_rule_context(condition.owner, condition.search_path);
    const Evaluation evaluation = prepare(condition);
    const bool met = evaluate(evaluation, row);
    FreeExprContext(evaluation.context, true);
    pg::leave_user_code(context);
    return met;
}

} // namespace outbox::capture
