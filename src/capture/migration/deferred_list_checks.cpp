#include "capture/migration/deferred_list_checks.hpp"

#include "capture/lists/list_table.hpp"
#include "pg/before_commit.hpp"
#include "pg/transaction_list.hpp"

extern "C" {
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

struct Check {
    Oid table;            // that has the rule
    const char *list;     // null: check the types of the keys
    const char *old_name; // of the list's table
};

pg::TransactionList<Check> checks;

void check_key_types(const StoredRule &stored)
{
    if (const ErrorData *error = try_rule(stored); error != nullptr && error->sqlerrcode == ERRCODE_DATATYPE_MISMATCH)
        ereport(ERROR, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
                errmsg("this change would break the rule of table \"%s\"", get_rel_name(stored.rule.table)),
                errdetail("Trigger \"%s\" would raise: %s.", stored.trigger.tgname, error->message),
                errhint("Change the type in both tables in one transaction. Removing the list instead loses its "
                        "changes until you add it again."));
}

void check_replacement(const Rule &rule, const Check &check)
{
    const Oid replacement = find_list_table(rule, {.table = single_value(check.old_name)}, NoLock);
    const bool is_read = std::ranges::any_of(
        rule.lists, [&](const ListRule &list) { return find_list_table(rule, list, NoLock) == replacement; });
    if (OidIsValid(replacement) && !is_read)
        ereport(ERROR, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
                errmsg("list \"%s\" of table \"%s\" does not read the new table \"%s\"", check.list,
                       get_rel_name(rule.table), check.old_name),
                errdetail("This transaction gave the name of the list's table to another table."),
                errhint("Define the list again with outbox.alter_rule() before the commit. If the new table is "
                        "unrelated, give it the name in a later transaction."));
}

void run_checks()
{
    for (int i = 0; i < checks.size(); i++) {
        const Check &check = checks.at(i);
        ListCell *cell = nullptr;
        foreach (cell, rules_of(check.table)) {
            const auto &stored = *static_cast<StoredRule *>(lfirst(cell));
            if (check.list == nullptr)
                check_key_types(stored);
            else if (stored.rule.coalesces())
                check_replacement(stored.rule, check);
        }
    }
}

void add_check(const Check &check)
{
    checks.add(check);
    pg::before_commit(run_checks);
}

} // namespace

void check_key_types_at_commit(const Rule &rule)
{
    add_check({.table = rule.table});
}

void check_replacement_at_commit(const Rule &rule, const ListRule &list)
{
    add_check({.table = rule.table,
               .list = MemoryContextStrdup(TopTransactionContext, list.name),
               .old_name = MemoryContextStrdup(TopTransactionContext, list.table.text())});
}

} // namespace outbox::capture
