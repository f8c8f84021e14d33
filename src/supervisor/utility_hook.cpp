// DROP DATABASE, ALTER DATABASE RENAME and SET TABLESPACE, and CREATE DATABASE TEMPLATE fail if anyone is connected to
// the database, and workers are. So before such a statement the database is held: its workers are ended, and none is
// started until the statement's transaction has ended. If it failed, the keeper comes back.
//
// COMMIT PREPARED wakes the lanes and announces changed relays, as other commits do.
//
// A restore and a subscription are reported to relay/store/migration_guard.hpp, and a rename to stored_names.hpp. A
// restore skips the privileges on functions that the extension no longer has.
//
// DROP EXTENSION needs no hold, as workers keep no lock between their transactions: they are only told at commit. A
// drop or an update of the extension gives way in a deadlock (giving_way.hpp).
#include "supervisor/utility_hook.hpp"

#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/guard.hpp"
#include "pg/pending_update.hpp"
#include "relay/store/migration_guard.hpp"
#include "supervisor/giving_way.hpp"
#include "supervisor/stored_names.hpp"
#include "worker/commit_actions.hpp"
#include "worker/commit_wakeup.hpp"
#include "worker/registry.hpp"
#include "worker/schedule_alarm.hpp"

extern "C" {
#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "nodes/parsenodes.h"
#include "parser/parse_func.h"
#include "pgstat.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"
}

namespace outbox::relay {

namespace {

constexpr std::chrono::seconds patience{5}; // with the workers' end
constexpr int check_interval = 20;

ProcessUtility_hook_type previous_hook;

// The database that a statement needs for itself; null: none.
const char *database_needed(Node *statement)
{
    switch (nodeTag(statement)) {
    case T_DropdbStmt:
        return castNode(DropdbStmt, statement)->dbname;
    case T_RenameStmt: {
        auto *rename = castNode(RenameStmt, statement);
        return rename->renameType == OBJECT_DATABASE ? rename->subname : nullptr;
    }
    case T_AlterDatabaseStmt: {
        auto *alter = castNode(AlterDatabaseStmt, statement);
        ListCell *cell = nullptr;
        foreach (cell, alter->options)
            if (std::strcmp(lfirst_node(DefElem, cell)->defname, "tablespace") == 0)
                return alter->dbname;
        return nullptr;
    }
    case T_CreatedbStmt: {
        ListCell *cell = nullptr;
        foreach (cell, castNode(CreatedbStmt, statement)->options) {
            auto *option = lfirst_node(DefElem, cell);
            if (std::strcmp(option->defname, "template") == 0 && option->arg != nullptr)
                return defGetString(option); // of a number, too, which names no database
        }
        return "template1"; // as the server has it
    }
    default:
        return nullptr;
    }
}

// Its commit callbacks run in no backend that wrote the events: nobody else wakes the lanes.
bool commits_prepared(Node *statement)
{
    return IsA(statement, TransactionStmt) && castNode(TransactionStmt, statement)->kind == TRANS_STMT_COMMIT_PREPARED;
}

bool drops_extension(Node *statement)
{
    if (!IsA(statement, DropStmt) || castNode(DropStmt, statement)->removeType != OBJECT_EXTENSION)
        return false;
    ListCell *cell = nullptr;
    foreach (cell, castNode(DropStmt, statement)->objects)
        if (std::strcmp(strVal(lfirst(cell)), "outbox_relay") == 0)
            return true;
    return false;
}

// The extension's owner is a superuser.
bool drops_objects_of_superuser(Node *statement)
{
    if (!IsA(statement, DropOwnedStmt))
        return false;
    ListCell *cell = nullptr;
    foreach (cell, castNode(DropOwnedStmt, statement)->roles)
        if (const auto *role = lfirst_node(RoleSpec, cell);
            role->roletype != ROLESPEC_PUBLIC && superuser_arg(get_rolespec_oid(role, true)))
            return true;
    return false;
}

bool updates_extension(Node *statement)
{
    return IsA(statement, AlterExtensionStmt) &&
           std::strcmp(castNode(AlterExtensionStmt, statement)->extname, "outbox_relay") == 0;
}

bool restores_extension(Node *statement)
{
    return IsA(statement, CreateExtensionStmt) && pg::is_restoring() &&
           std::strcmp(castNode(CreateExtensionStmt, statement)->extname, "outbox_relay") == 0;
}

// A dump's subscriptions are disabled, and it may still be loading the relays.
bool subscribes(Node *statement)
{
    return (IsA(statement, CreateSubscriptionStmt) || IsA(statement, AlterSubscriptionStmt)) && !pg::is_restoring() &&
           !XactReadOnly;
}

// After GRANT ON ALL FUNCTIONS, a release's dump has a statement for each of its functions. One that failed would undo
// the whole of a restore with --single-transaction.
bool skips_restored_privilege(Node *statement)
{
    if (!IsA(statement, GrantStmt) || !pg::is_restoring())
        return false;
    const GrantStmt *grant = castNode(GrantStmt, statement);
    if (list_length(grant->objects) != 1 || !IsA(linitial(grant->objects), ObjectWithArgs))
        return false;
    auto *routine = linitial_node(ObjectWithArgs, grant->objects);
    if (list_length(routine->objname) != 2 || std::strcmp(strVal(linitial(routine->objname)), "outbox") != 0 ||
        !OidIsValid(pg::extension_oid()) || OidIsValid(LookupFuncWithArgs(OBJECT_ROUTINE, routine, true)))
        return false;
    ereport(WARNING, errmsg("skipping a privilege on %s(), which does not exist", NameListToString(routine->objname)),
            errhint("If the extension has removed this function, its changelog names the replacement."));
    return true;
}

// Asks the database's workers to end. Returns whether there are any left.
bool end_workers(Oid database)
{
    const RegistryLock lock;
    return stop_workers(database);
}

void wait_for_end_of_workers(Oid database)
{
    const auto deadline = Clock::now() + patience;
    // Again and again: a worker may have been on its way up when it was asked first
    while (end_workers(database) && Clock::now() < deadline) {
        (void)WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, check_interval, PG_WAIT_EXTENSION);
        ResetLatch(MyLatch);
        CHECK_FOR_INTERRUPTS();
    }
}

// A template may be copied by everyone who may create databases; anything else is for the owner of the database.
bool may_need(Node *statement, Oid database)
{
    if (pg::compat::owns_database(database, GetUserId()))
        return true;
    if (!IsA(statement, CreatedbStmt))
        return false;
    HeapTuple role = SearchSysCache1(AUTHOID, ObjectIdGetDatum(GetUserId()));
    HeapTuple copied = SearchSysCache1(DATABASEOID, ObjectIdGetDatum(database));
    const bool may = HeapTupleIsValid(role) && reinterpret_cast<Form_pg_authid>(GETSTRUCT(role))->rolcreatedb &&
                     HeapTupleIsValid(copied) && reinterpret_cast<Form_pg_database>(GETSTRUCT(copied))->datistemplate;
    for (HeapTuple tuple : {role, copied})
        if (HeapTupleIsValid(tuple))
            ReleaseSysCache(tuple);
    return may;
}

// The database to hold for the statement; InvalidOid: none. Who may not run the statement must not end workers by
// it: it fails by itself, as it does inside a transaction block.
Oid database_to_hold(Node *statement)
{
    const char *name = database_needed(statement);
    if (name == nullptr || IsTransactionBlock())
        return InvalidOid;
    const Oid database = get_database_oid(name, true);
    if (!OidIsValid(database) || (database == MyDatabaseId && !IsA(statement, CreatedbStmt)) ||
        !may_need(statement, database))
        return InvalidOid;
    return database;
}

void on_utility(PlannedStmt *planned, const char *text, bool read_only_tree, ProcessUtilityContext context,
                ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
                QueryCompletion *completion)
{
    Node *statement = planned->utilityStmt;
    if (skips_restored_privilege(statement))
        return;
    const bool wakes_lanes = commits_prepared(statement);
    const bool may_change_relays = wakes_lanes && has_prepared_relay_change();
    if (const Oid database = database_to_hold(statement); OidIsValid(database) && hold_database(database)) {
        release_database_at_end(database);
        wait_for_end_of_workers(database);
    }
    if (IsA(statement, CreatedbStmt))
        request_database_scan_at_commit();
    const bool may_drop = drops_extension(statement) || drops_objects_of_superuser(statement);
    if (may_drop)
        announce_relay_change_at_commit();
    if (may_drop && pg::is_update_pending())
        request_keeper_at_commit(); // its slot may reserve an exchange
    if (subscribes(statement) && !pg::is_update_pending())
        pg::entry(note_subscription);
    const bool restores = restores_extension(statement);
    if (restores)
        pg::require_current_catalog();
    const bool updates = updates_extension(statement) && pg::is_update_pending();
    const bool takes_name = supervisor::may_take_name(statement) && !pg::is_update_pending();
    const List *names = takes_name ? pg::entry([&] { return supervisor::names_at_risk(statement); }) : NIL;

    const auto run = [&](bool keeps_tree) {
        (previous_hook != nullptr ? previous_hook : standard_ProcessUtility)(
            planned, text, keeps_tree, context, parameters, environment, receiver, completion);
    };
    if ((may_drop || updates_extension(statement)) && OidIsValid(pg::extension_oid()))
        supervisor::run_giving_way([&] { run(true); });
    else
        run(read_only_tree);

    if (may_change_relays) {
        request_keeper(MyDatabaseId);
        announce_relay_change();
    }
    if (wakes_lanes) {
        worker::wake_lanes({}, {});
        worker::set_alarm_after_commit_prepared();
    }
    if (restores)
        pg::entry(note_restore);
    if (updates && !pg::is_update_pending())
        pg::entry(note_update);
    if (takes_name)
        pg::entry([&] { supervisor::warn_of_lost_names(statement, names); });
}

} // namespace

void install_utility_hook()
{
    previous_hook = ProcessUtility_hook;
    ProcessUtility_hook = on_utility;
}

} // namespace outbox::relay
