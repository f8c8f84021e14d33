#include "capture/plan/trigger_rule.hpp"

#include "capture/rule/defaults.hpp"
#include "capture/rule/hypertable.hpp"
#include "capture/rule/target.hpp"
#include "pg/attempt.hpp"

extern "C" {
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_class.h"
#include "catalog/pg_trigger.h"
#include "mb/pg_wchar.h"
#include "utils/fmgrprotos.h"
#include "utils/syscache.h"
}

namespace outbox::capture {

namespace {

Jsonb *json_of_argument(const char *argument)
{
    return DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(argument)));
}

} // namespace

Rule parse_trigger_rule(const Trigger &trigger)
{
    if (trigger.tgnargs != 1)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("outbox.capture() takes one argument, the rule; it has %d", trigger.tgnargs),
                errhint("Create the trigger with EXECUTE FUNCTION outbox.capture('{}'), or by outbox.track()."));
    return parse_rule(json_of_argument(trigger.tgargs[0]));
}

Oid table_of_rule(const Trigger &trigger, Relation relation)
{
    Oid table = RelationGetRelid(relation);
    if (!trigger.tgisclone) {
        const Oid hypertable = hypertable_of_trigger(table, trigger.tgname);
        return OidIsValid(hypertable) ? hypertable : table;
    }

    Relation triggers = table_open(TriggerRelationId, AccessShareLock);
    for (Oid copy = trigger.tgoid; OidIsValid(copy);) {
        HeapTuple tuple = get_catalog_object_by_oid(triggers, Anum_pg_trigger_oid, copy);
        if (!HeapTupleIsValid(tuple))
            break;
        table = reinterpret_cast<Form_pg_trigger>(GETSTRUCT(tuple))->tgrelid;
        copy = reinterpret_cast<Form_pg_trigger>(GETSTRUCT(tuple))->tgparentid;
    }
    table_close(triggers, AccessShareLock);
    return table;
}

void require_tracking_trigger(const Trigger &trigger)
{
    if (!is_row_trigger_name(trigger.tgname) || !TRIGGER_FOR_INSERT(trigger.tgtype) ||
        !TRIGGER_FOR_UPDATE(trigger.tgtype) || !TRIGGER_FOR_DELETE(trigger.tgtype) || trigger.tgqual != nullptr ||
        trigger.tgnattr > 0)
        ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                errmsg("a coalescing rule needs the triggers that outbox.track() creates"),
                errhint("Drop trigger \"%s\" and pass its rule to outbox.track() in one transaction, so that no change "
                        "is missed.",
                        trigger.tgname));
}

CapturePlan *compile_trigger_rule(Rule *rule, const Trigger &trigger, Relation table)
{
    const Oid written_for = table_of_rule(trigger, table);
    HeapTuple tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(written_for));
    if (!HeapTupleIsValid(tuple))
        elog(ERROR, "cache lookup failed for relation %u", written_for);
    auto *form = reinterpret_cast<Form_pg_class>(GETSTRUCT(tuple));
    const char *entity_name = pstrdup(NameStr(form->relname));
    const Oid owner = form->relowner;
    complete_search_path(rule, form->relnamespace); // a partition may lie elsewhere
    ReleaseSysCache(tuple);

    // TRUNCATE needs nothing of the rows, and goes by also if the rule does not fit them any more.
    const bool of_table = TRIGGER_FOR_TRUNCATE(trigger.tgtype);
    if (of_table) {
        complete_names(rule, entity_name);
        complete_tenants(rule, written_for);
    } else {
        default_to_unvalidated_key(rule, table);
        complete_rule(rule, table, entity_name);
    }
    // Making a partition asks for no privilege on the rule: its owner must not lend the SQL his own.
    rule->table = written_for;
    rule->owner = owner;
    return of_table ? compile_table_plan(*rule) : compile_plan(*rule, table);
}

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_rule_of)

// For the view outbox.rules. One trigger with a rule that is no JSON must not hide the rules of all others.
Datum outbox_rule_of(PG_FUNCTION_ARGS)
{
    bytea *arguments = PG_GETARG_BYTEA_PP(0); // each ends in a null byte
    const char *first = pnstrdup(VARDATA_ANY(arguments), VARSIZE_ANY_EXHDR(arguments));
    Jsonb *rule = nullptr;
    // Who calls it by itself may pass any bytes.
    const ErrorData *error = outbox::pg::attempt([&] {
        (void)pg_verifymbstr(first, static_cast<int>(strlen(first)), false);
        rule = outbox::capture::json_of_argument(first);
    });
    if (error != nullptr)
        PG_RETURN_NULL();
    PG_RETURN_JSONB_P(rule);
}
