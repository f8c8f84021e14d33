#include "capture/guard/safe_defaults.hpp"

#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/schema_history.hpp"
#include "capture/rule/search_path.hpp"
#include "capture/rule/secret_columns.hpp"
#include "capture/rule/target.hpp"
#include "capture/schema/contract.hpp"
#include "pg/attempt.hpp"
#include "pg/before_commit.hpp"
#include "pg/pending_update.hpp"
#include "pg/transaction_list.hpp"

extern "C" {
#include "access/relation.h"
#include "catalog/pg_trigger.h"
}

namespace outbox::capture {

namespace {

pg::TransactionList<Oid> contracts_to_record;

// At the commit, so that a transaction which updates the extension and keeps its columns needs no new version. A
// contract without a history gets its first version before the next migration.
void record_contracts()
{
    for (int i = 0; i < contracts_to_record.size(); i++) {
        ListCell *cell = nullptr;
        foreach (cell, rules_of(contracts_to_record.at(i))) {
            Rule rule = static_cast<StoredRule *>(lfirst(cell))->rule;
            complete_names(&rule, get_rel_name(rule.table));
            if (newest_version("rule", rule.prefix.text()).version > 0)
                (void)pg::attempt([&] { record_contract(rule); });
        }
    }
}

// A rule that skips updates still has to see a changed key and a restored row.
bool fire_on_updates(StoredRule *stored)
{
    Rule rule = stored->rule;
    complete_names(&rule, "");
    if (TRIGGER_FOR_UPDATE(stored->trigger.tgtype) || !is_row_trigger_name(stored->trigger.tgname) ||
        rule.reports(Operation::update) || !rule.needs_updates())
        return false;
    stored->trigger.tgtype |= TRIGGER_TYPE_UPDATE;
    return true;
}

bool coalesce_deferrable_key(StoredRule *stored)
{
    StoredRule coalescing = *stored;
    Relation table = relation_open(stored->rule.table, NoLock);
    const bool is_implied = imply_coalescing(&coalescing.rule, table);
    relation_close(table, NoLock);
    if (!is_implied || pg::attempt([&] { require_tracking_trigger(stored->trigger); }) != nullptr ||
        try_rule(coalescing) != nullptr)
        return false;
    *stored = coalescing;
    return true;
}

// store_rule() removes that name.
bool names_own_schema(const StoredRule &stored)
{
    return stored.rule.has_sql() &&
           names_schema(parse_trigger_rule(stored.trigger), get_namespace_name(get_rel_namespace(stored.rule.table)));
}

} // namespace

bool hide_secrets(StoredRule *stored, const Value &added)
{
    Rule &rule = stored->rule;
    Relation table = pg::is_update_pending() ? nullptr : try_relation_open(rule.table, AccessShareLock);
    if (table == nullptr)
        return false;
    const Value before = rule.hidden;
    rule.hidden = before.with(find_secrets(rule, table, added).hidden);
    note_hidden_columns(table, rule, before);
    relation_close(table, NoLock);
    return rule.hidden.count > before.count;
}

void store_safe_defaults(Oid table)
{
    Relation relation = pg::is_update_pending() ? nullptr : try_relation_open(table, AccessShareLock);
    if (relation == nullptr)
        return;
    relation_close(relation, NoLock);
    ListCell *cell = nullptr;
    foreach (cell, rules_of(table)) {
        auto *stored = static_cast<StoredRule *>(lfirst(cell));
        bool has_changed = hide_secrets(stored, {});
        has_changed |= names_own_schema(*stored);
        has_changed |= fire_on_updates(stored);
        has_changed |= coalesce_deferrable_key(stored);
        if (has_changed)
            store_rule(*stored);
        if (stored->rule.contract.count > 0 && (pg::runs_own_script() || pg::is_restoring())) {
            contracts_to_record.add(table);
            pg::before_commit(record_contracts);
        }
    }
}

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_store_safe_defaults)

// Only an update script declares this function.
Datum outbox_store_safe_defaults(PG_FUNCTION_ARGS)
{
    outbox::capture::store_safe_defaults(PG_GETARG_OID(0));
    PG_RETURN_VOID();
}
