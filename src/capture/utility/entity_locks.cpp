#include "capture/utility/entity_locks.hpp"

#include "capture/ddl/list_triggers.hpp"
#include "capture/ddl/rule_dependency.hpp"
#include "capture/ddl/stored_rule.hpp"
#include "pg/array.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_inherits.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

constexpr auto time_limit = 1s;
// Most attempts give up at once, and succeed at a moment without writers. Steady writers leave no such moment, so now
// and then an attempt keeps the tables that it has for a while, until the transactions on the others have ended.
constexpr int attempts_between_patient_ones = 16;
constexpr auto patience = 25ms;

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

// The RangeVars on which the statement takes ACCESS EXCLUSIVE. An index stands for its table. LOCK is left out,
// because it says exactly which locks it wants.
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
    return get_rel_relkind(table) != '\0' && get_rel_persistence(table) != RELPERSISTENCE_TEMP &&
                   pg::compat::owns_table(table, GetUserId())
               ? table
               : InvalidOid;
}

// The tracked tables whose rules read this table, or that have it as their own.
List *tracked_near(Oid table)
{
    List *tracked = parents_of_list_table(table);
    SchemaChange removal{.kind = SchemaChange::Kind::object_gone,
                         .object = table,
                         .name = get_rel_name(table),
                         .schema = get_namespace_name(get_rel_namespace(table))};
    ListCell *cell = nullptr;
    foreach (cell, removal.name != nullptr ? rules_near(lappend(NIL, &removal)) : NIL)
        if (const Rule &rule = static_cast<StoredRule *>(lfirst(cell))->rule;
            rule.table == table ? !rule.lists.empty() : sql_dependency(rule, removal) != Dependency::none)
            tracked = lappend_oid(tracked, rule.table);
    return tracked;
}

// The tables whose writers take a lock on this one, with their partitions; NIL if there are none but its own.
List *tables_of_writers(Oid table)
{
    List *tracked = NIL;
    ListCell *cell = nullptr;
    foreach (cell, lcons_oid(table, get_partition_ancestors(table)))
        tracked = list_concat_unique_oid(tracked, tracked_near(lfirst_oid(cell)));
    List *tables = NIL;
    foreach (cell, tracked)
        tables = list_concat(lappend_oid(tables, lfirst_oid(cell)), tables_reporting_to(lfirst_oid(cell)));
    List *with_partitions = NIL;
    foreach (cell, tables)
        with_partitions = list_concat(with_partitions, find_all_inheritors(lfirst_oid(cell), NoLock, nullptr));
    return with_partitions;
}

// Then an earlier command has the locks, or it is too late for them, because writers may already be waiting.
bool holds_any_exclusively(List *tables)
{
    ListCell *cell = nullptr;
    foreach (cell, tables) {
        LOCKTAG tag;
        SET_LOCKTAG_RELATION(tag, MyDatabaseId, lfirst_oid(cell));
        if (pg::compat::holds_lock(tag, AccessExclusiveLock))
            return true;
    }
    return false;
}

struct Request {
    Oid table;
    LOCKMODE mode;
};

void pause_briefly()
{
    (void)WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 1, PG_WAIT_EXTENSION);
    ResetLatch(MyLatch);
    CHECK_FOR_INTERRUPTS();
}

// A session that polls is in no queue. So it is part of no deadlock, and nobody waits behind it for a VACUUM.
bool poll_for(const Request &request, Clock::time_point deadline)
{
    for (; !ConditionalLockRelationOid(request.table, request.mode); pause_briefly())
        if (Clock::now() >= deadline)
            return false;
    return true;
}

// Keeping some of the locks would block a transaction that writes to two of the tables, and so never free the second.
// After a failed attempt, the busy table goes first, so the order adapts to that of the application.
bool lock_all(std::span<Request> requests)
{
    const auto give_up_at =
        Clock::now() + (LockTimeout > 0 ? std::min<Clock::duration>(time_limit, LockTimeout * 1ms) : time_limit);
    for (int attempt = 0; Clock::now() < give_up_at; attempt++, pause_briefly()) {
        const auto deadline = Clock::now() + (attempt % attempts_between_patient_ones == 0 ? patience : 0ms);
        const auto busy =
            std::ranges::find_if_not(requests, [&](const Request &request) { return poll_for(request, deadline); });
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
    if (names == NIL || is_alone || XactReadOnly || !OidIsValid(pg::extension_oid()))
        return;
    List *targets = NIL;
    List *tables = NIL;
    ListCell *cell = nullptr;
    foreach (cell, names) {
        const Oid target = owned_table(lfirst_node(RangeVar, cell));
        if (List *related = OidIsValid(target) ? tables_of_writers(target) : NIL;
            related != NIL && !holds_any_exclusively(related)) {
            targets = lappend_oid(targets, target);
            tables = list_concat_unique_oid(tables, related);
        }
    }
    if (targets == NIL)
        return;
    // The statement's own locks are among them, because it waits for readers, and those may want to write next.
    pg::Vector<Request> requests;
    foreach (cell, tables)
        requests.push_back({lfirst_oid(cell), ShareRowExclusiveLock});
    foreach (cell, targets)
        requests.push_back({lfirst_oid(cell), AccessExclusiveLock});
    if (!lock_all({requests.begin(), requests.end()}))
        ereport(
            NOTICE,
            errmsg("the tables that share a rule with table \"%s\" are busy", get_rel_name(linitial_oid(targets))),
            errdetail(
                "The command continues. If this transaction alters another of them, it can deadlock with a writer."),
            errhint("Alter each of these tables in a transaction of its own."));
}

} // namespace outbox::capture
