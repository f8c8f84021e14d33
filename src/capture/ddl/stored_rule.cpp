#include "capture/ddl/stored_rule.hpp"

#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/hypertable.hpp"
#include "capture/rule/target.hpp"
#include "pg/attempt.hpp"
#include "pg/extension.hpp"
#include "pg/table_owner.hpp"

extern "C" {
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_trigger.h"
#include "commands/comment.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
}

namespace outbox::capture {

namespace {

// Calls visit(catalog, tuple, form, argument) for each trigger that passes one argument to outbox.capture().
template <typename F>
void for_each_trigger(LOCKMODE mode, F &&visit)
{
    const Oid capture = pg::function_oid("capture");
    if (!OidIsValid(capture))
        return;
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_trigger_tgfoid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(capture));
    Relation catalog = table_open(TriggerRelationId, mode);
    SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, nullptr, 1, &key);
    while (HeapTuple tuple = systable_getnext(scan)) {
        const auto *form = reinterpret_cast<Form_pg_trigger>(GETSTRUCT(tuple));
        bool is_null = false;
        if (form->tgnargs == 1)
            visit(
                catalog, tuple, *form,
                TextDatumGetCString(heap_getattr(tuple, Anum_pg_trigger_tgargs, RelationGetDescr(catalog), &is_null)));
    }
    systable_endscan(scan);
    table_close(catalog, mode);
}

bool is_copy(const FormData_pg_trigger &form)
{
    return OidIsValid(form.tgparentid) || OidIsValid(hypertable_of_trigger(form.tgrelid, NameStr(form.tgname)));
}

// is_wanted(form, argument) decides before the rule is parsed.
template <typename F>
List *rules_if(F &&is_wanted)
{
    List *rules = NIL;
    for_each_trigger(AccessShareLock, [&](Relation, HeapTuple, const FormData_pg_trigger &form, const char *argument) {
        if (OidIsValid(form.tgparentid) || !TRIGGER_FOR_ROW(form.tgtype) || !is_wanted(form, argument) || is_copy(form))
            return;
        auto *stored = static_cast<StoredRule *>(palloc(sizeof(StoredRule)));
        stored->trigger = {.tgoid = form.oid,
                           .tgname = pstrdup(NameStr(form.tgname)),
                           .tgtype = form.tgtype,
                           .tgnargs = 1,
                           .tgargs = new (palloc(sizeof(char *))) char *(pstrdup(argument))};
        if (pg::attempt([&] { stored->rule = parse_trigger_rule(stored->trigger); }) != nullptr)
            return; // it never worked
        stored->rule.table = form.tgrelid;
        stored->rule.owner = pg::table_owner(form.tgrelid);
        rules = lappend(rules, stored);
    });
    return rules;
}

} // namespace

bool may_contain(const char *argument, const char *name)
{
    const std::string_view text = name;
    return !std::ranges::all_of(text, [](char c) { return c >= ' ' && c <= '~' && strchr(R"("'\/)", c) == nullptr; }) ||
           strcasestr(argument, name) != nullptr;
}

List *stored_rules()
{
    return rules_if([](const FormData_pg_trigger &, const char *) { return true; });
}

List *stored_rules(List *tables, List *names)
{
    if (tables == NIL && names == NIL)
        return NIL;
    return rules_if([&](const FormData_pg_trigger &form, const char *argument) {
        ListCell *cell = nullptr;
        foreach (cell, names)
            if (may_contain(argument, static_cast<const char *>(lfirst(cell))))
                return true;
        return list_member_oid(tables, form.tgrelid);
    });
}

List *rules_with_comment(const char *text)
{
    return rules_if([&](const FormData_pg_trigger &form, const char *) {
        const char *comment = GetComment(form.oid, TriggerRelationId, 0);
        return comment != nullptr && strstr(comment, text) != nullptr;
    });
}

void store_rule(const StoredRule &stored)
{
    const char *json = JsonbToCString(nullptr, &rule_to_jsonb(stored.rule, true)->root, 0);
    Datum arguments = PointerGetDatum(cstring_to_text_with_len(json, static_cast<int>(strlen(json)) + 1));
    // This mode blocks trigger DDL but no writers, which may be waiting for the table that the caller alters.
    LockRelationOid(stored.rule.table, RowExclusiveLock);
    List *partitions = find_all_inheritors(stored.rule.table, RowExclusiveLock, nullptr);
    for_each_trigger(RowExclusiveLock,
                     [&](Relation catalog, HeapTuple tuple, const FormData_pg_trigger &form, const char *argument) {
                         const bool related = form.tgrelid == stored.rule.table ||
                                              (list_member_oid(partitions, form.tgrelid) && is_copy(form));
                         if (!related || strcmp(argument, stored.trigger.tgargs[0]) != 0)
                             return;
                         int column = Anum_pg_trigger_tgargs;
                         bool is_null = false;
                         CatalogTupleUpdate(catalog, &tuple->t_self,
                                            heap_modify_tuple_by_cols(tuple, RelationGetDescr(catalog), 1, &column,
                                                                      &arguments, &is_null));
                         CacheInvalidateRelcacheByRelid(form.tgrelid);
                     });
    CommandCounterIncrement();
}

const ErrorData *try_rule(StoredRule stored)
{
    Relation table = try_table_open(stored.rule.table, AccessShareLock);
    if (table == nullptr)
        return nullptr;
    const ErrorData *error = pg::attempt([&] { (void)compile_trigger_rule(&stored.rule, stored.trigger, table); });
    table_close(table, AccessShareLock);
    return error;
}

const char *hint_for(const StoredRule &stored)
{
    return strcmp(stored.trigger.tgname, row_trigger_name) == 0
               ? "Change the rule first with outbox.alter_rule(), or remove it with outbox.untrack()."
               : "Replace or drop the trigger first.";
}

} // namespace outbox::capture
