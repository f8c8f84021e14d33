#include "capture/guard/table_readers.hpp"

#include "capture/catalog/ddl_report.hpp"
#include "capture/catalog/rule_lookup.hpp"
#include "capture/rule/rule_context.hpp"
#include "capture/rule/rule_sql.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "access/htup_details.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_rewrite.h"
#include "parser/parser.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// Collects the relations that a parsed statement names, by the current search path.
class RelationFinder {
  public:
    static bool visit(Node *node, void *self)
    {
        if (node != nullptr)
            static_cast<RelationFinder *>(self)->collect(node);
        return false;
    }

    List *relations() const { return relations_; }

  private:
    void collect(Node *node)
    {
        if (IsA(node, RangeVar))
            add(castNode(RangeVar, node));
        else if (IsA(node, SelectStmt))
            collect_select(node);
        else if (!IsA(node, WithClause))
            (void)pg::compat::walk_raw_tree(node, visit, this);
    }

    void collect_select(Node *node)
    {
        const int outer_names = list_length(with_names_);
        if (const WithClause *with = castNode(SelectStmt, node)->withClause)
            collect_with(*with);
        (void)pg::compat::walk_raw_tree(node, visit, this);
        with_names_ = list_truncate(with_names_, outer_names);
    }

    // A WITH query hides a table from the queries after it, and with RECURSIVE from all queries of its clause.
    void collect_with(const WithClause &with)
    {
        ListCell *cell = nullptr;
        foreach (cell, with.recursive ? with.ctes : NIL)
            with_names_ = lappend(with_names_, makeString(lfirst_node(CommonTableExpr, cell)->ctename));
        foreach (cell, with.ctes) {
            const auto *query = lfirst_node(CommonTableExpr, cell);
            collect(query->ctequery);
            with_names_ = lappend(with_names_, makeString(query->ctename));
        }
    }

    void add(const RangeVar *name)
    {
        if (name->schemaname != nullptr || !list_member(with_names_, makeString(name->relname)))
            relations_ = lappend_oid(relations_, RangeVarGetRelid(name, NoLock, true));
    }

    List *relations_ = NIL;
    List *with_names_ = NIL;
};

// A rule whose SQL cannot be parsed reads nothing.
List *relations_named_by(Rule rule)
{
    RelationFinder finder;
    const int expressions = rule.condition.count + rule.variant.count + rule.enrich.count;
    const ErrorData *error = pg::attempt([&] {
        const pg::Caller caller = enter_rule_context(rule.owner, rule.search_path.text());
        for_each_sql(rule, [&](int number, const char *sql) {
            ListCell *cell = nullptr;
            foreach (cell, raw_parser(number < expressions ? psprintf("SELECT (%s\n)", sql) : sql, RAW_PARSE_DEFAULT))
                (void)RelationFinder::visit(lfirst_node(RawStmt, cell)->stmt, &finder);
        });
        pg::leave_user_code(caller);
    });
    return error == nullptr ? finder.relations() : NIL;
}

// Reading a materialized view does not touch the tables of its query.
Oid view_defined_by(HeapTuple row)
{
    const auto *rewrite = reinterpret_cast<Form_pg_rewrite>(GETSTRUCT(row));
    const bool is_view = rewrite->ev_type - '0' == CMD_SELECT && get_rel_relkind(rewrite->ev_class) == RELKIND_VIEW;
    return is_view ? rewrite->ev_class : InvalidOid;
}

// The list grows while it is read, so it also gets the views of views.
List *with_views(List *tables)
{
    List *relations = list_copy(tables);
    for (int i = 0; i < list_length(relations); i++) {
        ListCell *cell = nullptr;
        foreach (cell, dependents_of(RelationRelationId, list_nth_oid(relations, i), RewriteRelationId)) {
            List *view = scan_catalog(RewriteRelationId, Anum_pg_rewrite_oid, lfirst_oid(cell), view_defined_by,
                                      RewriteOidIndexId);
            relations = list_concat_unique_oid(relations, list_delete_oid(view, InvalidOid));
        }
    }
    return relations;
}

bool reads_any(const Rule &rule, const List *relations)
{
    ListCell *cell = nullptr;
    foreach (cell, rule.has_queries() ? relations_named_by(rule) : NIL)
        if (list_member_oid(relations, lfirst_oid(cell)))
            return true;
    return false;
}

} // namespace

List *tracked_readers_of(List *tables)
{
    const List *relations = with_views(tables);
    RuleLookup lookup;
    ListCell *cell = nullptr;
    foreach (cell, relations)
        lookup.add_relation(lfirst_oid(cell));
    List *tracked = NIL;
    foreach (cell, lookup.rules())
        if (const Rule &rule = static_cast<StoredRule *>(lfirst(cell))->rule;
            !list_member_oid(tables, rule.table) && reads_any(rule, relations))
            tracked = list_append_unique_oid(tracked, rule.table);
    return tracked;
}

} // namespace outbox::capture
