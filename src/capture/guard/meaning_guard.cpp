#include "capture/guard/meaning_guard.hpp"

#include "capture/catalog/rule_dependency.hpp"
#include "capture/rule/rule_sql.hpp"
#include "pg/transaction_list.hpp"

extern "C" {
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

pg::TransactionList<Meaning> meanings;

const char *all_sql(const Rule &rule)
{
    StringInfo all = makeStringInfo();
    for_each_sql(rule, [&](int, const char *sql) { appendStringInfo(all, "%s\n", sql); });
    return MemoryContextStrdup(TopTransactionContext, all->data);
}

Meaning *find_meaning(Oid trigger)
{
    return meanings.find([&](const Meaning &meaning) { return meaning.trigger == trigger; });
}

void record_meaning(const StoredRule &stored)
{
    if (const Meaning *earlier = recorded_meaning(stored); earlier != nullptr && earlier->waits_for_commit)
        return;
    if (Meaning *outdated = find_meaning(stored.trigger.tgoid))
        outdated->trigger = InvalidOid;
    if (const auto bindings = bindings_of(stored)) {
        auto *kept = static_cast<Binding *>(MemoryContextAlloc(TopTransactionContext, bindings->size_bytes()));
        std::ranges::copy(*bindings, kept);
        meanings.add({stored.trigger.tgoid, all_sql(stored.rule), {kept, bindings->size()}});
    }
}

} // namespace

void record_meanings(Node *command)
{
    List *changes = intended_changes(command);
    ListCell *cell = nullptr;
    foreach (cell, rules_near(changes))
        if (const auto &stored = *static_cast<StoredRule *>(lfirst(cell)); may_depend_on_any(stored.rule, changes))
            record_meaning(stored);
}

Meaning *recorded_meaning(const StoredRule &stored)
{
    Meaning *meaning = find_meaning(stored.trigger.tgoid);
    return meaning != nullptr && strcmp(meaning->sql, all_sql(stored.rule)) == 0 ? meaning : nullptr;
}

void check_meaning(Meaning *meaning, const StoredRule &stored, int level)
{
    if (meaning->waits_for_commit) {
        meaning->sql = all_sql(stored.rule);
        return;
    }
    meaning->trigger = InvalidOid;
    if (const auto now = bindings_of(stored); now && !have_same_meaning(meaning->bindings, *now))
        ereport(
            level, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
            errmsg(level == ERROR ? "this change would alter the meaning of the rule of table \"%s\""
                                  : "this change alters the meaning of the rule of table \"%s\"",
                   get_rel_name(stored.rule.table)),
            errdetail("A name in the SQL of trigger \"%s\" refers to another table, column or function afterwards, "
                      "or a NATURAL JOIN compares other columns.",
                      stored.trigger.tgname),
            errhint("Qualify the rule's tables with their schema and its columns with an alias. %s", hint_for(stored)));
}

} // namespace outbox::capture
