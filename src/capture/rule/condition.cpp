#include "capture/rule/condition.hpp"

#include "capture/rule/rule_context.hpp"
#include "capture/rule/search_path.hpp"
#include "pg/compat.hpp"
#include "capture/rule/virtual_columns.hpp"

extern "C" {
#include "access/sysattr.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parse_clause.h"
#include "parser/parse_collate.h"
#include "parser/parse_relation.h"
#include "parser/parser.h"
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

void check_references(Node *expression)
{
    Bitmapset *columns = nullptr;
    pull_varattnos(expression, 1, &columns);
    if (const int lowest = bms_next_member(columns, -1);
        lowest >= 0 && lowest + FirstLowInvalidHeapAttributeNumber <= 0)
        refuse("It refers to a system column or to the whole row.", "Use columns that are stored in the table.");
    if (is_mutable(expression))
        refuse("It calls a function that is not immutable.", "Use only immutable functions and operators.");
}

// The table goes by the name of the one that the rule was written for, also if it is a partition of that.
Node *analyze(const char *sql, Relation table, Oid written_for)
{
    ParseState *state = make_parsestate(nullptr);
    state->p_sourcetext = sql;
    Alias *name = makeAlias(get_rel_name(written_for), NIL);
    ParseNamespaceItem *row = addRangeTableEntryForRelation(state, table, AccessShareLock, name, false, false);
    addNSItemToQuery(state, row, false, true, true);
    Node *expression = transformWhereClause(state, parse_expression(sql), EXPR_KIND_TRIGGER_WHEN, "condition");
    assign_expr_collations(state, expression);
    expression = expand_virtual_columns(expression, table, written_for);
    check_references(expression);
    free_parsestate(state);
    return expression;
}

} // namespace

Condition *compile_condition(const Rule &rule, Relation table)
{
    if (rule.condition.count == 0)
        return nullptr;
    const char *search_path = effective_search_path(rule, list_make1_oid(RelationGetRelid(table)));
    // Constants are read now, by the settings that hold now; and functions of constants are called.
    const pg::Caller context = enter_rule_context(rule.owner, search_path);
    ErrorContextCallback description{
        .previous = error_context_stack, .callback = describe_error, .arg = const_cast<char *>(rule.condition.text())};
    error_context_stack = &description;
    auto *condition = new (palloc(sizeof(Condition)))
        Condition{compile_expression(analyze(rule.condition.text(), table, rule.table), rule.owner, search_path)};
    error_context_stack = description.previous;
    pg::leave_user_code(context);
    return condition;
}

bool meets(const Condition &condition, TupleTableSlot *row)
{
    const NullableDatum result = evaluate(condition, row, true, sizeof(bool));
    return !result.isnull && DatumGetBool(result.value);
}

} // namespace outbox::capture
