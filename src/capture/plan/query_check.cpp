#include "capture/plan/query_check.hpp"

#include "capture/rule/sql_tokens.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "nodes/nodeFuncs.h"
#include "nodes/parsenodes.h"
#include "optimizer/optimizer.h"
#include "utils/lsyscache.h"
#include "utils/plancache.h"
}

namespace outbox::capture {

namespace {

[[noreturn]] void refuse(const char *detail, const char *hint)
{
    ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("SQL in a rule must be a single read-only query"),
            errdetail("%s", detail), errhint("%s", hint));
    pg_unreachable();
}

// What the server would refuse too, but only when the first row changes; and what it would not.
void check_reads(Query *query)
{
    if (query->commandType != CMD_SELECT || query->hasModifyingCTE || query->rowMarks != NIL)
        refuse("It changes or locks rows.", "Give a SELECT without INSERT, UPDATE, DELETE and FOR UPDATE.");
    // In REPEATABLE READ it would see less than the query does, and publish what is no longer true.
    if (contain_volatile_functions(reinterpret_cast<Node *>(query)))
        refuse("It calls a function that is volatile.",
               "Declare a function of your own STABLE if it only reads; leave others, such as random(), out.");
}

// Whether this argument is the changed row, and the function is declared with its type, unlike to_jsonb().
bool is_row_for(const FuncExpr &call, Node *argument)
{
    Oid *types = nullptr;
    int count = 0;
    if (!is_changed_row(IsA(argument, NamedArgExpr) ? static_cast<void *>(castNode(NamedArgExpr, argument)->arg)
                                                    : argument))
        return false;
    (void)get_func_signature(call.funcid, &types, &count);
    return std::find(types, types + count, exprType(argument)) != types + count;
}

bool find_row_use(Node *node, void *found)
{
    if (node == nullptr)
        return false;
    RowUse &use = *static_cast<RowUse *>(found);
    ListCell *cell = nullptr;
    if (IsA(node, FuncExpr)) {
        foreach (cell, castNode(FuncExpr, node)->args)
            if (is_row_for(*castNode(FuncExpr, node), static_cast<Node *>(lfirst(cell))))
                use.is_whole = true;
            else
                (void)find_row_use(static_cast<Node *>(lfirst(cell)), found);
        return false;
    }
    if (IsA(node, FieldSelect) && is_changed_row(castNode(FieldSelect, node)->arg))
        use.named = list_append_unique_int(use.named, castNode(FieldSelect, node)->fieldnum);
    else if (IsA(node, NullTest) && is_changed_row(castNode(NullTest, node)->arg)) // the key alone decides IS NULL
        use.is_whole |= castNode(NullTest, node)->argisrow && castNode(NullTest, node)->nulltesttype == IS_NOT_NULL;
    else if (is_changed_row(node))
        use.is_whole = use.is_copied = true;
    else
        return pg::compat::walk_tree(node, find_row_use, found);
    return false;
}

// CASE WHEN $1 IS NULL THEN $2 ELSE $1 END, which is coalesce() written out.
bool chooses_present_row(const CaseExpr &choice)
{
    const auto *first = linitial_node(CaseWhen, choice.args);
    const auto *test = IsA(first->expr, NullTest) ? castNode(NullTest, first->expr) : nullptr;
    return list_length(choice.args) == 1 && test != nullptr && test->nulltesttype == IS_NULL &&
           is_changed_row(test->arg) && is_changed_row(first->result) && is_changed_row(choice.defresult);
}

template <typename F>
bool has_token(const List *texts, F &&matches)
{
    ListCell *cell = nullptr;
    foreach (cell, texts)
        for (const Token &token : tokens_of(static_cast<const char *>(lfirst(cell))))
            if (matches(token))
                return true;
    return false;
}

bool has_enclosed_word(std::string_view text, std::string_view word)
{
    const auto is_boundary = [&](std::size_t at) {
        return at < text.size() && strchr("'\"${}, \t\n", text[at]) != nullptr;
    };
    for (std::size_t at = 0; (at = text.find(word, at + 1)) != std::string_view::npos;)
        if (is_boundary(at - 1) && is_boundary(at + word.size()))
            return true;
    return false;
}

const CachedPlanSource &only_statement(SPIPlanPtr plan)
{
    List *sources = SPI_plan_get_plan_sources(plan);
    const auto *source = list_length(sources) == 1 ? static_cast<CachedPlanSource *>(linitial(sources)) : nullptr;
    if (source == nullptr || source->commandTag != CMDTAG_SELECT || source->resultDesc == nullptr ||
        source->resultDesc->natts == 0)
        refuse("It is not a single SELECT.", "Give one SELECT, or for \"variant\" and \"enrich\" one expression.");
    return *source;
}

// (a, b) is a row to the server; here it is one value too many.
int count_values(const CachedPlanSource &statement)
{
    Expr *first = linitial_node(TargetEntry, linitial_node(Query, statement.query_list)->targetList)->expr;
    if (IsA(first, RowExpr) && castNode(RowExpr, first)->row_format == COERCE_IMPLICIT_CAST)
        return list_length(castNode(RowExpr, first)->args);
    return statement.resultDesc->natts;
}

// What a bracket in the text may have let in.
bool is_expression(const Query &query)
{
    return query.jointree->fromlist == NIL && query.jointree->quals == nullptr && query.groupClause == NIL &&
           query.groupingSets == NIL && query.havingQual == nullptr && query.windowClause == NIL &&
           query.distinctClause == NIL && query.sortClause == NIL && query.limitOffset == nullptr &&
           query.limitCount == nullptr && query.setOperations == nullptr && query.cteList == NIL && !query.hasAggs;
}

void check_one_value(const CachedPlanSource &statement)
{
    if (!is_expression(*linitial_node(Query, statement.query_list)))
        refuse("It is more than an expression.", "Balance the parentheses, and enclose each subquery in parentheses.");
    if (linitial_node(Query, statement.query_list)->hasTargetSRFs)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("SQL of this rule key must return one value"),
                errdetail("It calls a function that returns a set."),
                errhint("Aggregate the set, such as by ARRAY(SELECT ...)."));
    if (const int count = count_values(statement); count != 1)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("SQL of this rule key must return one value"),
                errdetail("It gives %d.", count),
                errhint("\"variant\" and each of \"enrich\" are one expression, or one query of one column."));
}

// Columns become the members of an object.
void check_members(const CachedPlanSource &statement)
{
    TupleDesc columns = statement.resultDesc;
    if (is_whole_object(describe_columns(columns)))
        return;
    for (int i = 0; i < columns->natts; i++) {
        const char *name = NameStr(TupleDescAttr(columns, i)->attname);
        if (strcmp(name, "?column?") == 0)
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("column %d of the query has no name", i + 1),
                    errhint("Name it by AS: columns become the members of an object."));
        for (int earlier = 0; earlier < i; earlier++)
            if (strcmp(name, NameStr(TupleDescAttr(columns, earlier)->attname)) == 0)
                ereport(ERROR, errcode(ERRCODE_DUPLICATE_COLUMN), errmsg("the query gives column \"%s\" twice", name),
                        errhint("Name each column differently: they become the members of an object."));
    }
}

// The server asks for the privileges when a query starts. Its owner's are to be missed by who writes the rule, not by
// who changes the first row.
void check_privileges(SPIPlanPtr plan)
{
    Datum values[] = {Datum{0}, Datum{0}};
    SPI_cursor_close(SPI_cursor_open(nullptr, plan, values, "nn", true));
}

} // namespace

bool is_whole_object(const ColumnList &columns)
{
    if (columns.count != 1)
        return false;
    const Format format = columns.columns[0].format.format;
    return format == Format::json || format == Format::jsonb;
}

bool is_changed_row(const void *node)
{
    if (IsA(node, CaseExpr))
        return chooses_present_row(*static_cast<const CaseExpr *>(node));
    if (IsA(node, CoalesceExpr)) {
        const List *choices = static_cast<const CoalesceExpr *>(node)->args;
        return list_length(choices) == 2 && is_changed_row(linitial(choices)) && is_changed_row(lsecond(choices));
    }
    return IsA(node, Param) && static_cast<const Param *>(node)->paramkind == PARAM_EXTERN;
}

void RowUse::add(SPIPlanPtr plan)
{
    (void)find_row_use(static_cast<Node *>(linitial(only_statement(plan).query_list)), this);
    texts = lappend(texts, pstrdup(only_statement(plan).query_string));
}

bool RowUse::has_identifier(const char *name) const
{
    return has_token(texts, [&](const Token &token) { return token.is_name(name); });
}

bool RowUse::has_in_string(const char *name) const
{
    return has_token(texts,
                     [&](const Token &token) { return token.name == nullptr && has_enclosed_word(token.text, name); });
}

void check_rule_query(SPIPlanPtr plan, QueryGives gives)
{
    const CachedPlanSource &statement = only_statement(plan);
    check_reads(linitial_node(Query, statement.query_list));
    if (gives == QueryGives::one_value)
        check_one_value(statement);
    else if (gives == QueryGives::members)
        check_members(statement);
    check_privileges(plan);
}

} // namespace outbox::capture
