// What differs between PostgreSQL 15 and 18. The only place that asks for the server's version.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "access/attmap.h"
#include "access/genam.h"
#include "access/heapam.h"
#include "access/nbtree.h"
#include "access/transam.h"
#include "commands/tablecmds.h"
#include "funcapi.h"
#include "nodes/nodeFuncs.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/wait_event.h"
#if PG_VERSION_NUM >= 160000
#include "catalog/pg_class.h"
#include "catalog/pg_database.h"
#include "parser/parse_relation.h"
#endif
#if PG_VERSION_NUM >= 180000
#include "storage/waiteventset.h"
#endif
}

namespace outbox::pg::compat {

// Whether a function in LANGUAGE sql keeps its plans itself. From 18 on they are in the plan cache.
inline constexpr bool sql_functions_keep_plans = PG_VERSION_NUM < 180000;

// The caller adds the index entries.
inline void update_heap_row(Relation table, ItemPointer place, HeapTuple row)
{
#if PG_VERSION_NUM >= 160000
    TU_UpdateIndexes ignored = TU_None;
    simple_heap_update(table, place, row, &ignored);
#else
    simple_heap_update(table, place, row);
#endif
}

// Memory for a setting's value or its check hook's `extra`; null if there is none (16 has its own allocator).
inline void *guc_allocate(std::size_t size)
{
#if PG_VERSION_NUM >= 160000
    return guc_malloc(LOG, size);
#else
    return malloc(size);
#endif
}

// Null is allowed.
inline void guc_release(void *memory)
{
#if PG_VERSION_NUM >= 160000
    guc_free(memory);
#else
    free(memory);
#endif
}

// The number that ProcSendSignal wakes this process by.
inline int my_proc_number()
{
#if PG_VERSION_NUM >= 170000
    return MyProcNumber;
#else
    return MyProc->pgprocno;
#endif
}

// Names this backend's current transaction among its transactions.
inline LocalTransactionId my_local_transaction_id()
{
#if PG_VERSION_NUM >= 170000
    return MyProc->vxid.lxid;
#else
    return MyProc->lxid;
#endif
}

// Whether this backend holds the lock in exactly this mode.
inline bool holds_lock(const LOCKTAG &tag, LOCKMODE mode)
{
#if PG_VERSION_NUM >= 170000
    return LockHeldByMe(&tag, mode, false);
#else
    return LockHeldByMe(&tag, mode);
#endif
}

inline WaitEventSet *create_wait_event_set(int events)
{
#if PG_VERSION_NUM >= 170000
    return CreateWaitEventSet(nullptr, events);
#else
    return CreateWaitEventSet(TopMemoryContext, events);
#endif
}

// A wait event of the extension's own, by name where the server has such names (17); else "Extension".
inline uint32 wait_event(const char *name)
{
#if PG_VERSION_NUM >= 170000
    return WaitEventExtensionNew(name);
#else
    (void)name;
    return PG_WAIT_EXTENSION;
#endif
}

inline bool can_set_role(Oid member, Oid role)
{
#if PG_VERSION_NUM >= 160000
    return member_can_set_role(member, role);
#else
    return is_member_of_role(member, role);
#endif
}

inline bool owns_database(Oid database, Oid role)
{
#if PG_VERSION_NUM >= 160000
    return object_ownercheck(DatabaseRelationId, database, role);
#else
    return pg_database_ownercheck(database, role);
#endif
}

// 15 declares the visitor of a tree without parameters.
inline auto as_visitor(bool (*visit)(Node *, void *))
{
#if PG_VERSION_NUM >= 160000
    return visit;
#else
    return reinterpret_cast<bool (*)()>(reinterpret_cast<void (*)()>(visit));
#endif
}

// Visits the children of a node, which may be a query.
inline bool walk_tree(Node *node, bool (*visit)(Node *, void *), void *context)
{
    return IsA(node, Query) ? query_tree_walker(reinterpret_cast<::Query *>(node), as_visitor(visit), context, 0)
                            : expression_tree_walker(node, as_visitor(visit), context);
}

// Visits the children of a node that the parser returned.
inline bool walk_raw_tree(Node *node, bool (*visit)(Node *, void *), void *context)
{
    return raw_expression_tree_walker(node, as_visitor(visit), context);
}

// JSON_OBJECT() (16), JSON_VALUE() (17) and the like, which are no functions.
inline bool is_sql_json(const Node *node)
{
#if PG_VERSION_NUM >= 170000
    return IsA(node, JsonConstructorExpr) || IsA(node, JsonExpr);
#elif PG_VERSION_NUM >= 160000
    return IsA(node, JsonConstructorExpr);
#else
    (void)node;
    return false;
#endif
}

// Whether this transaction has truncated or rewritten the table.
inline bool has_new_storage(Relation table)
{
#if PG_VERSION_NUM >= 160000
    return table->rd_firstRelfilelocatorSubid != InvalidSubTransactionId;
#else
    return table->rd_firstRelfilenodeSubid != InvalidSubTransactionId;
#endif
}

inline bool owns_table(Oid table, Oid role)
{
#if PG_VERSION_NUM >= 160000
    return object_ownercheck(RelationRelationId, table, role);
#else
    return pg_class_ownercheck(table, role);
#endif
}

// The owner of the view through which the query reads the table; InvalidOid: the current user is checked.
inline Oid checked_as(const ::Query &query, RangeTblEntry *table)
{
#if PG_VERSION_NUM >= 160000
    return getRTEPermissionInfo(query.rteperminfos, table)->checkAsUser;
#else
    (void)query;
    return table->checkAsUser;
#endif
}

// Where the columns of `to` are in `from`, by their names.
inline AttrMap *map_columns(TupleDesc from, TupleDesc to)
{
#if PG_VERSION_NUM >= 160000
    return build_attrmap_by_name(from, to, false);
#else
    return build_attrmap_by_name(from, to);
#endif
}

// 18 added instrumentation.
inline IndexScanDesc index_beginscan(Relation table, Relation index, Snapshot snapshot, int keys = 0)
{
#if PG_VERSION_NUM >= 180000
    return ::index_beginscan(table, index, snapshot, nullptr, keys, 0);
#else
    return ::index_beginscan(table, index, snapshot, keys, 0);
#endif
}

// Gives back what the index's access method has kept in info between rows.
inline void end_index_insert(Relation index, IndexInfo *info)
{
#if PG_VERSION_NUM >= 170000
    index_insert_cleanup(index, info);
#else
    (void)index;
    (void)info;
#endif
}

// Of a B-tree. InvalidBuffer: it is empty.
inline Buffer lock_last_leaf(Relation index)
{
#if PG_VERSION_NUM >= 170000
    return _bt_get_endpoint(index, 0, true);
#else
    return _bt_get_endpoint(index, 0, true, nullptr);
#endif
}

// The oldest transaction whose status can still be looked up. Read it under XactTruncationLock.
inline TransactionId oldest_clog_xid()
{
#if PG_VERSION_NUM >= 170000
    return TransamVariables->oldestClogXid;
#else
    return ShmemVariableCache->oldestClogXid;
#endif
}

// Truncates tables that are open and locked, without a word to subscribers. oids are theirs. BEFORE and AFTER triggers
// fire.
inline void truncate_unannounced(List *tables, List *oids)
{
#if PG_VERSION_NUM >= 160000
    ExecuteTruncateGuts(tables, oids, NIL, DROP_RESTRICT, false, false);
#else
    ExecuteTruncateGuts(tables, oids, NIL, DROP_RESTRICT, false);
#endif
}

// Prepares a set-returning function whose rows are collected in a tuplestore.
inline void init_materialized_srf(FunctionCallInfo fcinfo)
{
#if PG_VERSION_NUM >= 160000
    InitMaterializedSRF(fcinfo, 0);
#else
    SetSingleFuncCall(fcinfo, 0); // 15.2 and later also know the newer name
#endif
}

} // namespace outbox::pg::compat
