#include "capture/adopt/marker_check.hpp"

#include "capture/adopt/row_reader.hpp"
#include "capture/adopt/table_code.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/rule.hpp"

#include <span>

extern "C" {
#include "access/relation.h"
#include "access/sysattr.h"
#include "catalog/partition.h"
#include "executor/executor.h"
#include "nodes/makefuncs.h"
#include "optimizer/optimizer.h"
#include "rewrite/rewriteHandler.h"
#include "rewrite/rowsecurity.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

constexpr const char *unmap_hint =
    R"(Unmap the marker, such as with "columns": {"status": null} or {"processed_at": null}, and stop the poller first.)";

// Sets of columns are those of pull_varattnos().
int member_of(int attribute_number)
{
    return attribute_number - FirstLowInvalidHeapAttributeNumber;
}

Bitmapset *columns_in(Expr *expression)
{
    Bitmapset *columns = nullptr;
    pull_varattnos(reinterpret_cast<Node *>(expression), 1, &columns);
    return columns;
}

// A new row, as far as it is known: its markers, and the columns with a constant default that no event field uses.
struct NewRow {
    TupleTableSlot *slot;
    Bitmapset *markers;
    Bitmapset *known;
};

// Null: the value is not known.
const Const *initial_value(Relation table, const ColumnMap &map, Form_pg_attribute column)
{
    const auto is_column = [&](const char *name) {
        return name != nullptr && strcmp(name, NameStr(column->attname)) == 0;
    };
    if (column->attisdropped || std::ranges::any_of(map.columns, is_column))
        return nullptr;
    Node *initial = eval_const_expressions(nullptr, build_column_default(table, column->attnum));
    return initial != nullptr && IsA(initial, Const) ? castNode(Const, initial) : nullptr;
}

NewRow new_row(Relation table, const ColumnMap &map)
{
    TupleDesc columns = CreateTupleDescCopy(RelationGetDescr(table));
    NewRow row{.slot = MakeSingleTupleTableSlot(columns, &TTSOpsHeapTuple)};
    auto *values = static_cast<Datum *>(palloc0(sizeof(Datum) * columns->natts));
    auto *nulls = static_cast<bool *>(palloc(columns->natts));
    for (int i = 0; i < columns->natts; i++) {
        const Const *value = initial_value(table, map, TupleDescAttr(columns, i));
        nulls[i] = value == nullptr || value->constisnull;
        if (value != nullptr) {
            values[i] = value->constvalue;
            row.known = bms_add_member(row.known, member_of(i + 1));
        }
    }
    for (const ColumnMap::Field marker : ColumnMap::markers)
        if (const char *name = map.columns[marker])
            row.markers = bms_add_member(row.markers, member_of(find_column(columns, name) + 1));
    row.known = bms_add_members(row.known, row.markers);
    HeapTuple marked =
        RowReader(map, columns).marked(heap_form_tuple(columns, values, nulls), columns, map.processed_status);
    ExecStoreHeapTuple(marked, row.slot, false);
    return row;
}

bool allows(Expr *condition, const NewRow &row)
{
    EState *state = CreateExecutorState();
    ExprContext *context = GetPerTupleExprContext(state);
    context->ecxt_scantuple = row.slot;
    const bool allowed = ExecCheck(ExecPrepareCheck(lappend(NIL, condition), state), context);
    FreeExecutorState(state);
    return allowed;
}

void warn_of(const char *kind, const char *name, Relation table)
{
    ereport(WARNING,
            errmsg("%s \"%s\" may reject inserts into table \"%s\"", kind, name, RelationGetRelationName(table)),
            errdetail("It depends on a marker, and new rows are now stored as processed."),
            errhint("Try the application's INSERT. outbox.untrack() undoes the adoption."));
}

void check_constraint(const ConstrCheck &constraint, Relation table, const NewRow &row, bool warn)
{
    bool doubtful = false;
    ListCell *cell = nullptr;
    Node *check = pg::expand_virtual(static_cast<Node *>(stringToNode(constraint.ccbin)), table);
    foreach (cell, make_ands_implicit(reinterpret_cast<Expr *>(check))) {
        auto *condition = static_cast<Expr *>(lfirst(cell));
        if (!bms_overlap(columns_in(condition), row.markers))
            continue;
        if (!bms_is_subset(columns_in(condition), row.known))
            doubtful = true;
        else if (!allows(condition, row))
            ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                    errmsg("check constraint \"%s\" of table \"%s\" rejects new rows that are marked as processed",
                           constraint.ccname, RelationGetRelationName(table)),
                    errhint("Change the constraint, or any \"processed_status\". %s", unmap_hint));
    }
    if (doubtful && warn)
        warn_of("check constraint", constraint.ccname, table);
}

void warn_of_keys_and_policies(Relation table, const NewRow &row)
{
    ListCell *cell = nullptr;
    foreach (cell, static_cast<List *>(copyObjectImpl(RelationGetFKeyList(table))))
        if (const auto *key = lfirst_node(ForeignKeyCacheInfo, cell);
            pg::is_enforced(*key) && std::any_of(key->conkey, key->conkey + key->nkeys, [&](AttrNumber number) {
                return bms_is_member(member_of(number), row.markers);
            }))
            warn_of("foreign key", get_constraint_name(key->conoid), table);
    foreach (cell, table->rd_rsdesc != nullptr ? table->rd_rsdesc->policies : NIL)
        if (const auto *policy = static_cast<RowSecurityPolicy *>(lfirst(cell));
            (policy->polcmd == '*' || policy->polcmd == ACL_INSERT_CHR) &&
            bms_overlap(columns_in(policy->with_check_qual != nullptr ? policy->with_check_qual : policy->qual),
                        row.markers))
            warn_of("policy", policy->policy_name, table);
}

void check_table(Relation table, const ColumnMap &map, bool warn)
{
    const NewRow row = new_row(table, map);
    if (has_partition_attrs(table, row.markers, nullptr))
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("table \"%s\" is partitioned by a column that marks rows as processed",
                       RelationGetRelationName(table)),
                errdetail("A trigger cannot move a new row to another partition."), errhint("%s", unmap_hint));
    if (const TupleConstr *constraints = CreateTupleDescCopyConstr(RelationGetDescr(table))->constr)
        for (const ConstrCheck &constraint : std::span(constraints->check, constraints->num_check))
            if (pg::is_enforced(constraint))
                check_constraint(constraint, table, row, warn);
    if (warn)
        warn_of_keys_and_policies(table, row);
}

} // namespace

void check_markers(Oid table, const ColumnMap &map, bool warn)
{
    if (!map.has_marker())
        return;
    ListCell *cell = nullptr;
    foreach (cell, captured_tables(table)) {
        Relation relation = relation_open(lfirst_oid(cell), AccessShareLock);
        const pg::Caller caller = enter_table_code(table);
        check_table(relation, map, warn && lfirst_oid(cell) == table);
        pg::leave_user_code(caller);
        relation_close(relation, NoLock);
    }
}

} // namespace outbox::capture
