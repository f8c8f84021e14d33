#include "capture/utility/entity_locks.hpp"

#include "capture/ddl/list_triggers.hpp"
#include "capture/rule/target.hpp"
#include "pg/array.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_inherits.h"
#include "commands/trigger.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// Writers of the other tables wait for this long in each attempt that fails. Ordinary transactions end much sooner.
constexpr int patience = 50; // milliseconds
constexpr int attempt_limit = 40;

List *dropped_from(const DropStmt &drop)
{
    const bool is_part =
        drop.removeType == OBJECT_TRIGGER || drop.removeType == OBJECT_POLICY || drop.removeType == OBJECT_RULE;
    const bool is_relation = drop.removeType == OBJECT_TABLE || (drop.removeType == OBJECT_INDEX && !drop.concurrent);
    List *names = NIL;
    ListCell *cell = nullptr;
    foreach (cell, is_part || is_relation ? drop.objects : NIL) {
        List *name = list_copy(lfirst_node(List, cell));
        names = lappend(names, makeRangeVarFromNameList(is_part ? list_delete_last(name) : name));
    }
    return names;
}

// The RangeVars on which the statement takes ACCESS EXCLUSIVE. An index stands for its table.
List *exclusive_targets(Node *statement)
{
    const auto only_if = [](bool condition, RangeVar *name) {
        return condition && name != nullptr ? lappend(NIL, name) : NIL;
    };
    switch (nodeTag(statement)) {
    case T_AlterTableStmt: {
        const auto *alter = castNode(AlterTableStmt, statement);
        return only_if(AlterTableGetLockLevel(alter->cmds) == AccessExclusiveLock, alter->relation);
    }
    case T_RenameStmt:
        return only_if(castNode(RenameStmt, statement)->renameType != OBJECT_INDEX,
                       castNode(RenameStmt, statement)->relation);
    case T_AlterObjectSchemaStmt:
        return only_if(true, castNode(AlterObjectSchemaStmt, statement)->relation);
    case T_ClusterStmt:
        return only_if(true, castNode(ClusterStmt, statement)->relation);
    case T_CreatePolicyStmt:
        return only_if(true, castNode(CreatePolicyStmt, statement)->table);
    case T_AlterPolicyStmt:
        return only_if(true, castNode(AlterPolicyStmt, statement)->table);
    case T_DropStmt:
        return dropped_from(*castNode(DropStmt, statement));
    case T_TruncateStmt:
        return castNode(TruncateStmt, statement)->relations;
    case T_LockStmt:
        return castNode(LockStmt, statement)->mode == AccessExclusiveLock && !castNode(LockStmt, statement)->nowait
                   ? castNode(LockStmt, statement)->relations
                   : NIL;
    default:
        return NIL;
    }
}

// InvalidOid: there is none, or the caller does not own it and must not get locks through it.
Oid owned_table(const RangeVar *name)
{
    Oid table = RangeVarGetRelid(name, NoLock, true);
    if (const char kind = get_rel_relkind(table); kind == RELKIND_INDEX || kind == RELKIND_PARTITIONED_INDEX)
        table = IndexGetRelation(table, true);
    return get_rel_relkind(table) != '\0' && pg::compat::owns_table(table, GetUserId()) ? table : InvalidOid;
}

// The tables whose writers take a lock on this one, with their partitions; NIL if it belongs to no rule with lists.
List *tables_of_entities(Oid table)
{
    List *parents = NIL;
    ListCell *cell = nullptr;
    foreach (cell, lcons_oid(table, get_partition_ancestors(table))) {
        parents = list_concat(parents, parents_of_list_table(lfirst_oid(cell)));
        if (OidIsValid(get_trigger_oid(lfirst_oid(cell), row_trigger_name, true)))
            parents = lappend_oid(parents, lfirst_oid(cell));
    }
    List *tables = NIL;
    foreach (cell, parents)
        if (List *children = tables_reporting_to(lfirst_oid(cell)))
            tables = list_concat(lappend_oid(tables, lfirst_oid(cell)), children);
    List *with_partitions = NIL;
    foreach (cell, tables)
        with_partitions = list_concat(with_partitions, find_all_inheritors(lfirst_oid(cell), NoLock, nullptr));
    return with_partitions;
}

struct Request {
    Oid table;
    LOCKMODE mode;
};

// A session that polls is in no queue, so it cannot be part of a deadlock.
bool poll_for(const Request &request, int *milliseconds_left)
{
    while (!ConditionalLockRelationOid(request.table, request.mode)) {
        if ((*milliseconds_left)-- <= 0)
            return false;
        (void)WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 1, PG_WAIT_EXTENSION);
        ResetLatch(MyLatch);
        CHECK_FOR_INTERRUPTS();
    }
    return true;
}

// Takes all of the locks or none. Waiting for one while holding another would itself deadlock with a transaction that
// writes to both tables. So only the first is waited for. If another stays busy, all are released, and the next attempt
// waits for that one first.
bool lock_all(std::span<Request> requests)
{
    for (int attempt = 0; attempt < attempt_limit; attempt++) {
        LockRelationOid(requests.front().table, requests.front().mode);
        int milliseconds_left = patience;
        const auto busy = std::ranges::find_if_not(
            requests.subspan(1), [&](const Request &request) { return poll_for(request, &milliseconds_left); });
        if (busy == requests.end())
            return true;
        for (const Request &request : std::span(requests.begin(), busy))
            UnlockRelationOid(request.table, request.mode);
        std::rotate(requests.begin(), busy, busy + 1);
    }
    return false;
}

} // namespace

void lock_entities(Node *statement, ProcessUtilityContext context)
{
    List *names = context != PROCESS_UTILITY_SUBCOMMAND ? exclusive_targets(statement) : NIL;
    // A command on one table that is a transaction by itself waits for no second table.
    const bool is_alone = context == PROCESS_UTILITY_TOPLEVEL && !IsTransactionBlock() && list_length(names) == 1;
    if (is_alone || XactReadOnly)
        return;
    List *targets = NIL;
    List *tables = NIL;
    ListCell *cell = nullptr;
    foreach (cell, names) {
        const Oid target = owned_table(lfirst_node(RangeVar, cell));
        if (List *related = OidIsValid(target) ? tables_of_entities(target) : NIL) {
            targets = lappend_oid(targets, target);
            tables = list_concat_unique_oid(tables, related);
        }
    }
    if (targets == NIL)
        return;
    // All migrations ask in the same order. The statement's own locks are part of the attempt, because they wait for
    // readers, and those may want to write next.
    list_sort(tables, list_oid_cmp);
    pg::Vector<Request> requests;
    foreach (cell, tables)
        requests.push_back({lfirst_oid(cell), ShareRowExclusiveLock});
    foreach (cell, targets)
        requests.push_back({lfirst_oid(cell), AccessExclusiveLock});
    if (!lock_all({requests.begin(), requests.end()}))
        ereport(
            WARNING,
            errmsg("could not lock the tables that share a rule with table \"%s\"",
                   get_rel_name(linitial_oid(targets))),
            errdetail(
                "They were never free at the same time. The command continues, but changing another of them in this "
                "transaction can deadlock with a writer."),
            errhint("Change one of the tables per transaction."));
}

} // namespace outbox::capture
