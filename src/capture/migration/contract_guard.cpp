#include "capture/migration/contract_guard.hpp"

#include "capture/catalog/rule_lookup.hpp"
#include "capture/schema/contract.hpp"
#include "pg/before_commit.hpp"
#include "pg/extension.hpp"
#include "pg/read_only.hpp"

namespace outbox::capture {

namespace {

bool has_working_contract(const StoredRule &stored)
{
    return stored.rule.contract.count > 0 && try_rule(stored) == nullptr;
}

void refuse_breaches()
{
    ListCell *cell = nullptr;
    foreach (cell, stored_rules(breached_tables()))
        if (const auto &stored = *static_cast<StoredRule *>(lfirst(cell)); has_working_contract(stored))
            pg::despite_read_only([&] { record_contract(stored.rule); });
}

} // namespace

void guard_contract(const StoredRule &stored)
{
    if (has_working_contract(stored) && !try_record_contract(stored.rule))
        pg::before_commit(refuse_breaches);
}

void guard_contracts(bool drops)
{
    // A restore brings its own history, which a parallel restore may load after the triggers.
    if (pg::is_restoring())
        return;
    RuleLookup lookup;
    lookup.add_reported(drops);
    ListCell *cell = nullptr;
    foreach (cell, lookup.rules())
        guard_contract(*static_cast<StoredRule *>(lfirst(cell)));
}

} // namespace outbox::capture
