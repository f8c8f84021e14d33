// What differs between PostgreSQL 15 and 19. The only place that asks for the server's version.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "access/attmap.h"
#include "access/genam.h"
#include "access/heapam.h"
#include "access/nbtree.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_subscription.h"
#include "commands/tablecmds.h"
#include "common/jsonapi.h"
#include "funcapi.h"
#include "mb/pg_wchar.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "parser/parser.h"
#include "replication/origin.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/jsonb.h"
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
#if PG_VERSION_NUM >= 190000
#include "replication/worker_internal.h"
#include "utils/syscache.h"
#endif
}

namespace outbox::pg::compat {

// Whether a function in LANGUAGE sql keeps its plans itself. From 18 on they are in the plan cache.
inline constexpr bool sql_functions_keep_plans = PG_VERSION_NUM < 180000;

// For large values in our tables, as default_toast_compression. lz4 takes a tenth of the time, but is optional.
#ifdef USE_LZ4
inline constexpr const char *fastest_compression = "lz4";
#else
inline constexpr const char *fastest_compression = "pglz";
#endif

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

// 18 added instrumentation, and 19 flags.
inline IndexScanDesc index_beginscan(Relation table, Relation index, Snapshot snapshot, int keys = 0)
{
#if PG_VERSION_NUM >= 190000
    return ::index_beginscan(table, index, snapshot, nullptr, keys, 0, SO_NONE);
#elif PG_VERSION_NUM >= 180000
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

inline TableScanDesc scan_table(Relation table, Snapshot snapshot)
{
#if PG_VERSION_NUM >= 190000
    return table_beginscan(table, snapshot, 0, nullptr, SO_NONE);
#else
    return table_beginscan(table, snapshot, 0, nullptr);
#endif
}

// Fires no triggers.
inline TM_Result delete_row(Relation table, ItemPointer place, Snapshot snapshot, bool wait)
{
    TM_FailureData ignored;
#if PG_VERSION_NUM >= 190000
    return table_tuple_delete(table, place, GetCurrentCommandId(true), 0, snapshot, InvalidSnapshot, wait, &ignored);
#else
    return table_tuple_delete(table, place, GetCurrentCommandId(true), snapshot, InvalidSnapshot, wait, &ignored,
                              false);
#endif
}

// Must follow the last change to the result of CreateTemplateTupleDesc(). Otherwise 19 reads its rows wrongly.
inline void finalize_columns(TupleDesc columns)
{
#if PG_VERSION_NUM >= 190000
    TupleDescFinalize(columns);
#else
    (void)columns;
#endif
}

// The second parameter of a syscache callback.
#if PG_VERSION_NUM >= 190000
using CacheId = SysCacheIdentifier;
#else
using CacheId = int;
#endif

// A jsonb value under construction. Initialize it with {}.
#if PG_VERSION_NUM >= 190000
using JsonbState = JsonbInState;
#else
using JsonbState = JsonbParseState *;
#endif

// Closes the outermost object.
inline Jsonb *finish_jsonb_object(JsonbState *state)
{
#if PG_VERSION_NUM >= 190000
    pushJsonbValue(state, WJB_END_OBJECT, nullptr);
    return JsonbValueToJsonb(state->result);
#else
    return JsonbValueToJsonb(pushJsonbValue(state, WJB_END_OBJECT, nullptr));
#endif
}

// For UTF-8. It finds the tokens, but decodes none, so pfree() releases all of it.
inline JsonLexContext *make_json_lexer(std::string_view json)
{
#if PG_VERSION_NUM >= 170000
    return makeJsonLexContextCstringLen(nullptr, json.data(), json.size(), PG_UTF8, false);
#else
    return makeJsonLexContextCstringLen(const_cast<char *>(json.data()), static_cast<int>(json.size()), PG_UTF8, false);
#endif
}

inline PlannedStmt *plan_query(::Query *query, const char *text, int options)
{
#if PG_VERSION_NUM >= 190000
    return pg_plan_query(query, text, options, nullptr, nullptr);
#else
    return pg_plan_query(query, text, options, nullptr);
#endif
}

// The body of a function in FROM, or null if it cannot be inlined.
inline ::Query *inline_function(PlannerInfo *planner, RangeTblEntry *call)
{
#if PG_VERSION_NUM >= 190000
    return inline_function_in_from(planner, call);
#else
    return inline_set_returning_function(planner, call);
#endif
}

// 19 cannot turn standard_conforming_strings off.
inline bool has_standard_strings()
{
#if PG_VERSION_NUM >= 190000
    return true;
#else
    return standard_conforming_strings;
#endif
}

// A template, so that only the caller needs parser/scanner.h with its macros.
inline void scan_standard_strings(auto &scanner_state)
{
#if PG_VERSION_NUM >= 190000
    (void)scanner_state;
#else
    scanner_state.standard_conforming_strings = true;
#endif
}

// The table that CLUSTER or REPACK (19) names. Null if it names none, and for other statements.
inline RangeVar *repacked_table(Node *statement)
{
#if PG_VERSION_NUM >= 190000
    const VacuumRelation *table = IsA(statement, RepackStmt) ? castNode(RepackStmt, statement)->relation : nullptr;
    return table != nullptr ? table->relation : nullptr;
#else
    return IsA(statement, ClusterStmt) ? castNode(ClusterStmt, statement)->relation : nullptr;
#endif
}

// The commit at the source that this session replicates.
struct Origin {
    bool is_set;
    XLogRecPtr position;
    TimestampTz committed_at;
};

inline Origin replication_origin()
{
#if PG_VERSION_NUM >= 190000
    return {replorigin_xact_state.origin != InvalidReplOriginId, replorigin_xact_state.origin_lsn,
            replorigin_xact_state.origin_timestamp};
#else
    return {replorigin_session_origin != InvalidRepOriginId, replorigin_session_origin_lsn,
            replorigin_session_origin_timestamp};
#endif
}

// Whether this logical replication worker copies sequences (19). Like an apply worker, it has no table.
inline bool is_sequence_worker()
{
#if PG_VERSION_NUM >= 190000
    return am_sequencesync_worker();
#else
    return false;
#endif
}

// From 19 on it may come from a foreign server. That fails if the owner has lost the user mapping or the privilege.
inline const char *connection_string_of(Oid subscription)
{
#if PG_VERSION_NUM >= 190000
    return SubscriptionConninfo(GetSubscription(subscription, false));
#else
    return GetSubscription(subscription, false)->conninfo;
#endif
}

inline bool is_regdatabase(Oid type)
{
#if PG_VERSION_NUM >= 190000
    return type == REGDATABASEOID;
#else
    (void)type;
    return false;
#endif
}

// In the unit of 18 and earlier. 19 needs twice the setting for as many locks, and has doubled the default.
inline int locks_per_transaction()
{
#if PG_VERSION_NUM >= 190000
    return max_locks_per_xact / 2;
#else
    return max_locks_per_xact;
#endif
}

} // namespace outbox::pg::compat
