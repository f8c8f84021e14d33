#include "capture/guard/unseen_changes.hpp"

#include "capture/catalog/list_triggers.hpp"
#include "capture/catalog/stored_rule.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/write/capture_off.hpp"
#include "pg/tables/lookup.hpp"
#include "pg/with_value.hpp"

extern "C" {
#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "parser/parse_type.h"
#include "storage/lmgr.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/syscache.h"
}

namespace outbox::capture {

namespace {

struct ColumnType {
    Oid type; // without domains
    int32 modifier;
};

struct FormerType {
    const char *column;
    ColumnType type;
};

struct RunningDdl {
    Node *statement;
    MemoryContext memory;
    List *former_types; // of the columns that it retypes
    List *truncated;    // the OIDs of all tables that it empties
    List *parents;      // those of the partitioned tables that gain or lose rows
    List *tracked;      // those of the tables whose events show values that it converts
};

RunningDdl *running_ddl = nullptr;

void add_tables(List **tables, List *more)
{
    MemoryContext caller = MemoryContextSwitchTo(running_ddl->memory);
    *tables = list_concat_unique_oid(*tables, more);
    MemoryContextSwitchTo(caller);
}

// The tracked tables whose events depend on the rows of these tables, as their own or as the items of a list.
List *tables_showing(List *tables)
{
    List *tracked = NIL;
    ListCell *cell = nullptr;
    foreach (cell, tables) {
        if (rules_of(lfirst_oid(cell)) != NIL)
            tracked = list_append_unique_oid(tracked, lfirst_oid(cell));
        tracked = list_concat_unique_oid(tracked, parents_of_list_table(lfirst_oid(cell)));
    }
    return tracked;
}

ColumnType type_of_column(Oid table, const char *column)
{
    HeapTuple tuple = SearchSysCacheCopyAttName(table, column);
    if (!HeapTupleIsValid(tuple))
        return {};
    const auto *form = reinterpret_cast<Form_pg_attribute>(GETSTRUCT(tuple));
    ColumnType found{.modifier = form->atttypmod};
    found.type = getBaseTypeAndTypmod(form->atttypid, &found.modifier);
    return found;
}

List *types_to_change(const AlterTableStmt &alter)
{
    List *types = NIL;
    ListCell *cell = nullptr;
    foreach (cell, alter.cmds)
        if (const auto *part = lfirst_node(AlterTableCmd, cell); part->subtype == AT_AlterColumnType)
            types = lappend(types, new (palloc(sizeof(FormerType))) FormerType{
                                       part->name, type_of_column(pg::named_relation(alter.relation), part->name)});
    return types;
}

bool holds_same_values(ColumnType was, ColumnType now)
{
    const auto both_in = [&](std::initializer_list<Oid> types) {
        return std::ranges::count(types, was.type) + std::ranges::count(types, now.type) == 2;
    };
    constexpr int32 digit = 1 << 16; // in the modifier of a numeric, whose lower half is the scale
    const bool is_wider = now.modifier < 0 || (was.modifier >= 0 && now.modifier >= was.modifier &&
                                               (now.type != NUMERICOID || (now.modifier - was.modifier) % digit == 0));
    if (was.type == BPCHAROID) // it is padded to its length
        return now.type == BPCHAROID && now.modifier == was.modifier;
    return both_in({INT2OID, INT4OID, INT8OID}) ||
           ((was.type == now.type || both_in({TEXTOID, VARCHAROID})) && is_wider);
}

// Django writes USING column::type for every change of a type.
bool only_casts(Node *expression, const char *column, ColumnType was)
{
    if (expression != nullptr && IsA(expression, TypeCast)) {
        ColumnType cast{};
        typenameTypeIdAndMod(nullptr, castNode(TypeCast, expression)->typeName, &cast.type, &cast.modifier);
        cast.type = getBaseTypeAndTypmod(cast.type, &cast.modifier);
        if (!holds_same_values(was, cast))
            return false;
        expression = castNode(TypeCast, expression)->arg;
    }
    if (expression == nullptr)
        return true;
    const auto *last = IsA(expression, ColumnRef) ? llast(castNode(ColumnRef, expression)->fields) : nullptr;
    return last != nullptr && IsA(last, String) && strcmp(static_cast<const String *>(last)->sval, column) == 0;
}

void note_moved_partition(const AlterTableStmt &alter)
{
    const AlterTableCmd &part = *linitial_node(AlterTableCmd, alter.cmds); // these commands stand alone
    if (part.subtype != AT_AttachPartition && part.subtype != AT_DetachPartition &&
        part.subtype != AT_DetachPartitionFinalize)
        return;
    const Oid parent = pg::named_relation(alter.relation);
    if (!OidIsValid(parent) || get_rel_relkind(parent) != RELKIND_PARTITIONED_TABLE)
        return;
    List *parents = lappend_oid(pg::partition_ancestors(parent), parent);
    if (tables_showing(parents) != NIL && has_rows(pg::named_relation(castNode(PartitionCmd, part.def)->name)))
        add_tables(&running_ddl->parents, parents);
}

// A table that was truncated as a whole has its own event, and one that was dropped has no rule any more.
void write_unseen_changes(const RunningDdl &ddl)
{
    ListCell *cell = nullptr;
    foreach (cell, list_union_oid(ddl.tracked, tables_showing(list_difference_oid(ddl.parents, ddl.truncated)))) {
        const List *rules = list_member_oid(ddl.truncated, lfirst_oid(cell)) ? NIL : rules_of(lfirst_oid(cell));
        if (rules == NIL)
            continue;
        write_uncaptured(lfirst_oid(cell), static_cast<StoredRule *>(linitial(rules))->trigger,
                         CreateCommandName(ddl.statement));
        ereport(NOTICE,
                errmsg("an outbox.uncaptured event reports that rows of table \"%s\" have changed",
                       get_rel_name(lfirst_oid(cell))),
                errhint("To renew a recipient's copy, empty it and send the rows with outbox.backfill()."));
    }
}

// Those above a leaf partition, if any of them matters to a rule.
List *parents_to_report(Oid relation)
{
    List *parents = get_rel_relkind(relation) != RELKIND_RELATION
                        ? NIL
                        : list_difference_oid(pg::partition_ancestors(relation), running_ddl->truncated);
    return tables_showing(parents) != NIL ? parents : NIL;
}

} // namespace

void run_and_report_unseen_changes(Node *statement, void (*run)(void *), void *context)
{
    const bool alters = IsA(statement, AlterTableStmt);
    if (!alters && !IsA(statement, AlterEnumStmt) && !IsA(statement, TruncateStmt) && !IsA(statement, DropStmt) &&
        !IsA(statement, DropOwnedStmt))
        return run(context);
    // The server may change the statement while it runs.
    auto *copy = static_cast<Node *>(copyObjectImpl(statement));
    RunningDdl ddl{.statement = copy,
                   .memory = CurrentMemoryContext,
                   .former_types = alters ? types_to_change(*castNode(AlterTableStmt, copy)) : NIL};
    pg::with_value(&running_ddl, &ddl, [&] {
        run(context);
        if (alters)
            note_moved_partition(*castNode(AlterTableStmt, copy));
    });
    write_unseen_changes(ddl);
}

void note_truncation(Oid relation)
{
    if (running_ddl == nullptr || !IsA(running_ddl->statement, TruncateStmt))
        return;
    add_tables(&running_ddl->truncated, lappend_oid(NIL, relation));
    List *parents = parents_to_report(relation);
    if (parents == NIL)
        return;
    // The server calls the hook before it checks the privilege and takes this lock, and a row could arrive meanwhile.
    if (pg_class_aclcheck(relation, GetUserId(), ACL_TRUNCATE) == ACLCHECK_OK)
        LockRelationOid(relation, AccessExclusiveLock);
    if (has_rows(relation))
        add_tables(&running_ddl->parents, parents);
}

void note_drop(Oid relation)
{
    if (running_ddl == nullptr || IsA(running_ddl->statement, AlterTableStmt))
        return;
    if (List *parents = parents_to_report(relation); parents != NIL && has_rows(relation))
        add_tables(&running_ddl->parents, parents);
}

void note_changed_values(Oid tracked, Oid relation)
{
    if (running_ddl != nullptr && has_rows(relation) && has_rows(tracked))
        add_tables(&running_ddl->tracked, lappend_oid(NIL, tracked));
}

bool keeps_values(Oid table, const AlterTableCmd &retyping)
{
    ListCell *cell = nullptr;
    foreach (cell, running_ddl != nullptr ? running_ddl->former_types : NIL)
        if (const auto &[column, was] = *static_cast<FormerType *>(lfirst(cell)); strcmp(column, retyping.name) == 0)
            return only_casts(castNode(ColumnDef, retyping.def)->raw_default, column, was) &&
                   holds_same_values(was, type_of_column(table, column));
    return false;
}

} // namespace outbox::capture
