#include "capture/guard/entity_locks.hpp"

#include "capture/catalog/list_triggers.hpp"
#include "capture/catalog/stored_rule.hpp"
#include "capture/guard/table_readers.hpp"
#include "pg/array.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/tables/definitions.hpp"
#include "pg/tables/lookup.hpp"

extern "C" {
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// The tables on which a utility statement is about to take ACCESS EXCLUSIVE. Finding them takes no lock.

// A relation that the statement names. An index stands for its table.
struct Target {
    const RangeVar *name;
    bool with_partitions;
    bool with_parent; // if it is a partition
    bool gets_partition;
    const RangeVar *detached; // null: no partition leaves the table
};

List *add(List *targets, const Target &target)
{
    return target.name != nullptr ? lappend(targets, new (palloc(sizeof(Target))) Target(target)) : targets;
}

// Other subcommands, such as OWNER TO, leave the partitions alone, and so must we.
bool reaches_partitions(const AlterTableCmd &command)
{
    switch (command.subtype) {
    case AT_AddConstraint: // an index is built under a weaker lock
        return castNode(Constraint, command.def)->contype == CONSTR_CHECK ||
               castNode(Constraint, command.def)->contype == CONSTR_NOTNULL;
    case AT_AddColumn:
    case AT_AlterColumnType:
    case AT_ColumnDefault:
    case AT_DropColumn:
    case AT_DropConstraint:
    case AT_DropExpression:
    case AT_DropNotNull:
    case AT_SetNotNull:
    case AT_SetStorage:
        return true;
    default:
        return pg::sets_expression(command);
    }
}

List *altered_by(const AlterTableStmt &alter)
{
    if (AlterTableGetLockLevel(alter.cmds) != AccessExclusiveLock)
        return NIL;
    Target target{.name = alter.relation};
    ListCell *cell = nullptr;
    foreach (cell, alter.cmds) {
        const auto *command = lfirst_node(AlterTableCmd, cell);
        target.with_partitions |= alter.relation->inh && reaches_partitions(*command);
        if (command->subtype == AT_DetachPartition)
            target.detached = castNode(PartitionCmd, command->def)->name;
    }
    return add(NIL, target);
}

List *renamed_by(const RenameStmt &rename)
{
    if (rename.renameType == OBJECT_INDEX || rename.relation == nullptr)
        return NIL;
    const bool is_inherited = rename.renameType == OBJECT_COLUMN || rename.renameType == OBJECT_TABCONSTRAINT ||
                              rename.renameType == OBJECT_TRIGGER;
    return add(NIL, {.name = rename.relation, .with_partitions = is_inherited && rename.relation->inh});
}

List *partitioned_by(const CreateStmt &create)
{
    if (create.partbound == nullptr)
        return NIL;
    return add(NIL, {.name = linitial_node(RangeVar, create.inhRelations), .gets_partition = true});
}

List *dropped_by(const DropStmt &drop)
{
    const bool is_part =
        drop.removeType == OBJECT_TRIGGER || drop.removeType == OBJECT_POLICY || drop.removeType == OBJECT_RULE;
    const bool is_relation = drop.removeType == OBJECT_TABLE || (drop.removeType == OBJECT_INDEX && !drop.concurrent);
    List *targets = NIL;
    ListCell *cell = nullptr;
    foreach (cell, is_part || is_relation ? drop.objects : NIL) {
        List *name = list_copy(lfirst_node(List, cell));
        targets = add(targets, {.name = makeRangeVarFromNameList(is_part ? list_delete_last(name) : name),
                                .with_partitions = is_relation || drop.removeType == OBJECT_TRIGGER,
                                .with_parent = drop.removeType == OBJECT_TABLE});
    }
    return targets;
}

List *truncated_by(const TruncateStmt &truncate)
{
    List *targets = NIL;
    ListCell *cell = nullptr;
    foreach (cell, truncate.relations) {
        const auto *name = lfirst_node(RangeVar, cell);
        targets = add(targets, {.name = name, .with_partitions = name->inh});
    }
    return targets;
}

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

// InvalidOid: the table is no partition.
Oid parent_of(Oid table)
{
    const List *ancestors = pg::partition_ancestors(table);
    return ancestors != NIL ? linitial_oid(ancestors) : InvalidOid;
}

List *with_partitions(Oid table)
{
    return get_rel_relkind(table) == RELKIND_PARTITIONED_TABLE ? find_all_inheritors(table, NoLock, nullptr)
                                                               : lappend_oid(NIL, table);
}

// When a partition joins or leaves, the bounds of the default partition change too.
List *with_default_partition(Oid parent)
{
    return list_delete_oid(lappend_oid(lappend_oid(NIL, parent), get_default_partition_oid(parent)), InvalidOid);
}

// A list of Target. It reads no catalog. LOCK has none, because it says exactly which locks it wants.
List *exclusive_targets(Node *statement)
{
    if (RangeVar *table = pg::compat::repacked_table(statement))
        return add(NIL, {.name = table});
    switch (nodeTag(statement)) {
    case T_AlterTableStmt:
        return altered_by(*castNode(AlterTableStmt, statement));
    case T_RenameStmt:
        return renamed_by(*castNode(RenameStmt, statement));
    case T_AlterObjectSchemaStmt:
        return add(NIL, {.name = castNode(AlterObjectSchemaStmt, statement)->relation});
    case T_CreateStmt:
        return partitioned_by(*castNode(CreateStmt, statement));
    case T_CreatePolicyStmt:
        return add(NIL, {.name = castNode(CreatePolicyStmt, statement)->table});
    case T_AlterPolicyStmt:
        return add(NIL, {.name = castNode(AlterPolicyStmt, statement)->table});
    case T_DropStmt:
        return dropped_by(*castNode(DropStmt, statement));
    case T_TruncateStmt:
        return truncated_by(*castNode(TruncateStmt, statement));
    default:
        return NIL;
    }
}

// OIDs, with that of the named table first. NIL: there is no such table, or the caller does not own it and must not get
// locks through it.
List *exclusive_tables(const Target &target)
{
    const Oid table = owned_table(target.name);
    if (!OidIsValid(table))
        return NIL;
    if (target.gets_partition)
        return with_default_partition(table);
    List *tables = target.with_partitions ? with_partitions(table) : lappend_oid(NIL, table);
    if (const Oid parent = target.with_parent ? parent_of(table) : InvalidOid; OidIsValid(parent))
        tables = list_concat_unique_oid(tables, with_default_partition(parent));
    if (const Oid partition = target.detached != nullptr ? RangeVarGetRelid(target.detached, NoLock, true) : InvalidOid;
        parent_of(partition) == table)
        tables = list_concat_unique_oid(with_default_partition(table), with_partitions(partition));
    return tables;
}

using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

constexpr auto time_limit = 1s;
// Most attempts give up at once, and succeed at a moment without writers. Steady writers leave no such moment, so now
// and then an attempt keeps the tables that it has for a while, until the transactions on the others have ended.
constexpr int attempts_between_patient_ones = 16;
constexpr auto patience = 25ms;
// How often a statement queues for one of its own tables before it falls back on polling.
constexpr int queue_attempts = 16;

List *with_ancestors(List *tables)
{
    List *all = list_copy(tables);
    ListCell *cell = nullptr;
    foreach (cell, tables)
        all = list_concat_unique_oid(all, get_partition_ancestors(lfirst_oid(cell)));
    return all;
}

// The tracked tables whose rules have lists and are on one of these tables, or have one as a list, or read one.
List *tracked_near(List *tables)
{
    List *tracked = tracked_readers_of(tables);
    ListCell *cell = nullptr;
    foreach (cell, tables)
        tracked = list_concat_unique_oid(tracked, parents_of_list_table(lfirst_oid(cell)));
    foreach (cell, stored_rules(tables))
        if (const Rule &rule = static_cast<StoredRule *>(lfirst(cell))->rule; !rule.lists.empty())
            tracked = list_append_unique_oid(tracked, rule.table);
    return tracked;
}

// A write to a partition also locks the partitioned table if the rule there coalesces, or passes its rows to SQL.
bool has_rule_above_partitions(List *tables)
{
    ListCell *cell = nullptr;
    foreach (cell, stored_rules(tables))
        if (const Rule &rule = static_cast<StoredRule *>(lfirst(cell))->rule;
            get_rel_relkind(rule.table) == RELKIND_PARTITIONED_TABLE && (rule.coalesces() || rule.has_queries()))
            return true;
    return false;
}

// Whether the caller could block the table's writers with LOCK TABLE.
bool may_lock(Oid table)
{
    bool is_missing = false;
    return pg_class_aclcheck_ext(table, GetUserId(), ACL_UPDATE | ACL_DELETE | ACL_TRUNCATE, &is_missing) ==
               ACLCHECK_OK ||
           (!is_missing && pg::compat::owns_table(table, GetUserId()));
}

// The tables whose writes fire the rules of the tracked ones, with their partitions, as far as the caller may lock
// them.
List *tables_of_writers(List *tracked)
{
    List *tables = NIL;
    ListCell *cell = nullptr;
    foreach (cell, tracked)
        tables = list_concat(lappend_oid(tables, lfirst_oid(cell)), tables_reporting_to(lfirst_oid(cell)));
    List *allowed = NIL;
    foreach (cell, tables)
        if (may_lock(lfirst_oid(cell)))
            allowed = list_concat(allowed, find_all_inheritors(lfirst_oid(cell), NoLock, nullptr));
    return allowed;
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

// The statement's own locks are among the requests, because it waits for readers, and those may want to write next.
bool poll_for_all(List *written, List *own)
{
    pg::Vector<Request> requests;
    ListCell *cell = nullptr;
    foreach (cell, written)
        requests.push_back({lfirst_oid(cell), ShareRowExclusiveLock});
    foreach (cell, own)
        requests.push_back({lfirst_oid(cell), AccessExclusiveLock});
    return lock_all({requests.begin(), requests.end()});
}

// Waits as long as the statement would, but for one table at a time, and holds none of the others meanwhile.
bool queue_for_all(List *own)
{
    const std::span<Oid> tables = pg::make_array<Oid>(list_length(own));
    ListCell *cell = nullptr;
    foreach (cell, own)
        tables[foreach_current_index(cell)] = lfirst_oid(cell);
    for (int attempt = 0; attempt < queue_attempts; attempt++) {
        LockRelationOid(tables.front(), AccessExclusiveLock);
        const auto busy = std::ranges::find_if_not(
            tables.subspan(1), [](Oid table) { return ConditionalLockRelationOid(table, AccessExclusiveLock); });
        if (busy == tables.end())
            return true;
        for (const Oid table : std::span(tables.begin(), busy))
            UnlockRelationOid(table, AccessExclusiveLock);
        std::rotate(tables.begin(), busy, busy + 1);
    }
    return false;
}

void report_busy(Oid table)
{
    ereport(
        NOTICE, errmsg("the tables that share a rule with table \"%s\" are busy", get_rel_name(table)),
        errdetail("The command continues. If this transaction alters another of them, it can deadlock with a writer."),
        errhint("Alter each of these tables in a transaction of its own."));
}

} // namespace

void lock_entities(Node *statement, ProcessUtilityContext context)
{
    List *targets = context != PROCESS_UTILITY_SUBCOMMAND ? exclusive_targets(statement) : NIL;
    if (targets == NIL || XactReadOnly || !OidIsValid(pg::extension_oid()))
        return;
    // A command that is a transaction by itself waits for no tables but its own.
    const bool is_alone = context == PROCESS_UTILITY_TOPLEVEL && !IsTransactionBlock() && list_length(targets) == 1;
    List *own = NIL;
    List *written = NIL;
    ListCell *cell = nullptr;
    foreach (cell, targets) {
        List *tables = exclusive_tables(*static_cast<Target *>(lfirst(cell)));
        if (tables == NIL || (is_alone && list_length(tables) == 1))
            continue;
        List *family = with_ancestors(tables);
        List *tracked = tracked_near(family);
        if (tracked != NIL || has_rule_above_partitions(family))
            own = list_concat_unique_oid(own, tables);
        if (List *related = is_alone ? NIL : tables_of_writers(tracked); !holds_any_exclusively(related))
            written = list_concat_unique_oid(written, related);
    }
    if (own == NIL)
        return;
    if (written != NIL) {
        if (poll_for_all(written, own))
            return;
        report_busy(linitial_oid(own));
    }
    // Steady writers of several partitions always hold one of them. Polling stops them first, which frees the tables.
    if (list_length(own) > 1 && !queue_for_all(own))
        (void)poll_for_all(own, own);
}

} // namespace outbox::capture
