#include "capture/ddl/deferred_renames.hpp"

#include "capture/ddl/meaning_guard.hpp"
#include "capture/ddl/rule_edit.hpp"
#include "capture/schema/contract.hpp"
#include "pg/read_only.hpp"

extern "C" {
#include "access/xact.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

struct Rename {
    SchemaChange change;
    AttrNumber column;
};

// Both live until the end of the transaction.
List *waiting_triggers = NIL;
List *renames = NIL;

// The new name is looked up, because the rename may have been repeated or rolled back.
bool follow(StoredRule *stored, const Rename &rename)
{
    SchemaChange change = rename.change;
    change.new_name =
        change.is_of_column() ? get_attname(change.object, rename.column, true) : get_rel_name(change.object);
    return change.new_name != nullptr && strcmp(change.name, change.new_name) != 0 && rename_in_sql(stored, change);
}

void follow_all(StoredRule *stored)
{
    // The parser reports one unknown name at a time, in its own order.
    constexpr int round_limit = 100;
    Meaning *meaning = recorded_meaning(*stored);
    int rounds = 0;
    for (; rounds < round_limit; rounds++) {
        bool edited = false;
        ListCell *cell = nullptr;
        foreach (cell, renames)
            edited |= follow(stored, *static_cast<Rename *>(lfirst(cell)));
        if (!edited)
            break;
    }
    if (meaning != nullptr) {
        meaning->waits_for_commit = false;
        check_meaning(meaning, *stored, ERROR);
    }
    if (const ErrorData *error = try_rule(*stored))
        ereport(WARNING, errmsg("this change breaks the rule of table \"%s\"", get_rel_name(stored->rule.table)),
                errdetail("Trigger \"%s\" would raise: %s.", stored->trigger.tgname, error->message),
                errhint("Change the rule before the next write to the table."));
    else if (rounds > 0)
        pg::despite_read_only([&] {
            store_rule(*stored);
            record_contract(stored->rule); // a renamed column can rename a member of the payload
        });
}

void on_transaction(XactEvent event, void *)
{
    if (waiting_triggers != NIL && (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)) {
        CommandCounterIncrement();
        PushActiveSnapshot(GetTransactionSnapshot());
        ListCell *cell = nullptr;
        foreach (cell, stored_rules())
            if (auto *stored = static_cast<StoredRule *>(lfirst(cell));
                list_member_oid(waiting_triggers, stored->trigger.tgoid))
                follow_all(stored);
        PopActiveSnapshot();
    }
    waiting_triggers = renames = NIL;
}

} // namespace

void follow_at_commit(const StoredRule &stored)
{
    static bool registered = false;
    if (!std::exchange(registered, true))
        RegisterXactCallback(on_transaction, nullptr);
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    waiting_triggers = list_append_unique_oid(waiting_triggers, stored.trigger.tgoid);
    MemoryContextSwitchTo(caller);
}

void remember_rename(const SchemaChange &change)
{
    if (waiting_triggers == NIL || change.new_name == nullptr)
        return;
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    auto *rename = new (palloc(sizeof(Rename)))
        Rename{{.kind = change.kind, .object = change.object, .name = pstrdup(change.name)},
               get_attnum(change.object, change.new_name)};
    renames = lappend(renames, rename);
    MemoryContextSwitchTo(caller);
}

} // namespace outbox::capture
