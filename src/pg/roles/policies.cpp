#include "pg/roles/policies.hpp"

#include "pg/compat.hpp"

extern "C" {
#include "parser/parsetree.h"
#include "rewrite/rewriteHandler.h"
#include "rewrite/rowsecurity.h"
}

namespace outbox::pg {

namespace {

struct Policies {
    List *conditions;
    List *checks;
    bool has_subqueries;
};

Policies policies_of(Query *query, int index)
{
    Policies policies{};
    bool ignored = false;
    get_row_security_policies(query, rt_fetch(index, query->rtable), index, &policies.conditions, &policies.checks,
                              &ignored, &policies.has_subqueries);
    return policies;
}

// The subqueries of a policy may read views, and other tables with policies.
bool rewrite_subqueries(Node *node, void *context)
{
    if (node == nullptr || IsA(node, Query))
        return false;
    if (IsA(node, SubLink)) {
        SubLink *link = castNode(SubLink, node);
        AcquireRewriteLocks(castNode(Query, link->subselect), true, false);
        link->subselect = static_cast<Node *>(linitial(QueryRewrite(castNode(Query, link->subselect))));
    }
    return compat::walk_tree(node, rewrite_subqueries, context);
}

// This is the rewriter's last step. Its other steps cannot be applied twice.
void add_policies(Query *query, int index)
{
    RangeTblEntry *table = rt_fetch(index, query->rtable);
    if (table->rtekind != RTE_RELATION)
        return;
    const Policies policies = policies_of(query, index);
    for (List *expressions : {policies.conditions, policies.checks})
        (void)rewrite_subqueries(reinterpret_cast<Node *>(expressions), nullptr);
    table->securityQuals = list_concat(policies.conditions, table->securityQuals);
    query->withCheckOptions = list_concat(policies.checks, query->withCheckOptions);
    query->hasSubLinks |= policies.has_subqueries;
}

// A query comes after its subqueries, or the walk would enter the policies that it has just added.
bool add_below(Node *node, void *context)
{
    if (node == nullptr)
        return false;
    (void)compat::walk_tree(node, add_below, context);
    if (IsA(node, Query))
        for (int index = 1; index <= list_length(castNode(Query, node)->rtable); index++)
            add_policies(castNode(Query, node), index);
    return false;
}

bool remove_below(Node *node, void *context)
{
    if (node == nullptr)
        return false;
    if (IsA(node, Query))
        for (int index = 1; index <= list_length(castNode(Query, node)->rtable); index++)
            if (has_policies(*castNode(Query, node), index))
                remove_policies(castNode(Query, node), index);
    return compat::walk_tree(node, remove_below, context);
}

} // namespace

bool has_policies(const Query &query, int index)
{
    const RangeTblEntry *table = rt_fetch(index, query.rtable);
    return table->rtekind == RTE_RELATION &&
           (table->securityQuals != NIL || (index == query.resultRelation && query.withCheckOptions != NIL));
}

// The rewriter has put them in front of the conditions of security barrier views, which stay.
void remove_policies(Query *query, int index)
{
    const Policies policies = policies_of(query, index);
    RangeTblEntry *table = rt_fetch(index, query->rtable);
    table->securityQuals = list_copy_tail(table->securityQuals, list_length(policies.conditions));
    query->withCheckOptions = list_copy_tail(query->withCheckOptions, list_length(policies.checks));
}

void remove_all_policies(Query *query)
{
    (void)remove_below(reinterpret_cast<Node *>(query), nullptr);
}

void add_all_policies(Query *query)
{
    (void)add_below(reinterpret_cast<Node *>(query), nullptr);
}

} // namespace outbox::pg
