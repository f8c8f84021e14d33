#include "capture/ddl/contract.hpp"

#include "capture/ddl/ddl_report.hpp"
#include "capture/ddl/rule_dependency.hpp"
#include "capture/ddl/stored_rule.hpp"
#include "log/log_owner.hpp"
#include "pg/query.hpp"

extern "C" {
#include "access/xact.h"
#include "executor/spi.h"
#include "utils/inval.h"
#include "utils/rls.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

constexpr const char *dropped_columns =
    "SELECT objid, address_names[2] FROM pg_event_trigger_dropped_objects() WHERE objsubid > 0";

// Object 0 is a type, which any rule may use.
constexpr const char *changed_objects = R"sql(
SELECT CASE WHEN command_tag = 'ALTER TYPE' THEN 0 ELSE coalesce((SELECT tgrelid FROM pg_trigger WHERE (tableoid, oid) = (classid, objid)), objid) END,
       coalesce((SELECT relname FROM pg_class WHERE (tableoid, oid) = (classid, objid)),
                (SELECT proname FROM pg_proc WHERE (tableoid, oid) = (classid, objid)))
  FROM pg_event_trigger_ddl_commands())sql";

bool is_affected(const Rule &rule, List *objects)
{
    ListCell *cell = nullptr;
    foreach (cell, objects)
        if (const auto *changed = static_cast<Reported *>(lfirst(cell));
            !OidIsValid(changed->object) || may_shape_payload(rule, changed->object, changed->name))
            return true;
    return false;
}

} // namespace

void record_contract(const Rule &rule)
{
    if (rule.contract.count == 0)
        return;
    if (!pg::has_catalog_1_1())
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("rule key \"contract\" needs version 1.1"), errhint("Run ALTER EXTENSION outbox_relay UPDATE."));
    const log::CallerIdentity caller = log::become_log_owner();
    const int nest_level = pg::enter_own_statement();
    SPI_connect();
    if (SPI_execute(psprintf("SELECT outbox.record_contract(%u::oid)", rule.table), false, 0) != SPI_OK_SELECT)
        elog(ERROR, "could not record a contract");
    SPI_finish();
    pg::leave_own_statement(nest_level);
    log::become_caller(caller);
    CacheInvalidateRelcacheByRelid(rule.table);
    CommandCounterIncrement();
}

void guard_contracts(bool drops)
{
    // A restore sets these two. It brings its own history, which a parallel restore may load after the triggers.
    if (!check_function_bodies && !row_security)
        return;
    CommandCounterIncrement();
    PushActiveSnapshot(GetTransactionSnapshot());
    List *objects = reported(drops ? dropped_columns : changed_objects);
    PopActiveSnapshot();
    ListCell *cell = nullptr;
    foreach (cell, objects != NIL ? stored_rules() : NIL)
        if (const auto *stored = static_cast<StoredRule *>(lfirst(cell));
            stored->rule.contract.count > 0 && is_affected(stored->rule, objects) && try_rule(*stored) == nullptr)
            record_contract(stored->rule);
}

} // namespace outbox::capture
