#include "capture/migration/deferred_renames.hpp"

#include "capture/guard/meaning_guard.hpp"
#include "capture/migration/rule_edit.hpp"
#include "capture/rule/target.hpp"
#include "capture/schema/contract.hpp"
#include "pg/before_commit.hpp"
#include "pg/read_only.hpp"
#include "pg/transaction_list.hpp"

extern "C" {
#include "utils/lsyscache.h"
#include "utils/memutils.h"
}

namespace outbox::capture {

namespace {

struct Rename {
    SchemaChange change;
    AttrNumber column;
};

pg::TransactionList<Oid> waiting_triggers;
pg::TransactionList<Rename> renames;

// The new name is looked up, because the rename may have been repeated or rolled back.
bool follow_rename(StoredRule *stored, const Rename &rename)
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
        for (int i = 0; i < renames.size(); i++)
            edited |= follow_rename(stored, renames.at(i));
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

bool is_waiting(const StoredRule &stored)
{
    return waiting_triggers.find([&](Oid trigger) { return trigger == stored.trigger.tgoid; }) != nullptr;
}

void follow_in_waiting_rules()
{
    List *tables = NIL;
    for (int i = 0; i < waiting_triggers.size(); i++)
        if (const FormData_pg_trigger *trigger = trigger_row(waiting_triggers.at(i)))
            tables = lappend_oid(tables, trigger->tgrelid);
    ListCell *cell = nullptr;
    foreach (cell, stored_rules(tables))
        if (auto *stored = static_cast<StoredRule *>(lfirst(cell)); is_waiting(*stored))
            follow_all(stored);
}

} // namespace

void follow_at_commit(const StoredRule &stored)
{
    if (!is_waiting(stored))
        waiting_triggers.add(stored.trigger.tgoid);
    pg::before_commit(follow_in_waiting_rules);
}

void remember_rename(const SchemaChange &change)
{
    if (waiting_triggers.size() == 0 || change.new_name == nullptr)
        return;
    const char *name = MemoryContextStrdup(TopTransactionContext, change.name);
    renames.add(
        {{.kind = change.kind, .object = change.object, .name = name}, get_attnum(change.object, change.new_name)});
}

} // namespace outbox::capture
