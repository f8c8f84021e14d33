#include "capture/catalog/stored_rule.hpp"

#include "capture/catalog/rule_names.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/hypertable.hpp"
#include "capture/rule/search_path.hpp"
#include "capture/rule/target.hpp"
#include "pg/attempt.hpp"
#include "pg/extension.hpp"
#include "pg/pending_update.hpp"
#include "pg/table_owner.hpp"

extern "C" {
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_trigger.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// Calls visit(catalog, tuple, form, argument) for each trigger that passes one argument to outbox.capture().
// Without a table, it reads the whole catalog.
template <typename F>
void for_each_trigger(std::optional<Oid> table, LOCKMODE mode, F &&visit)
{
    const Oid capture = pg::function_oid("capture");
    if (!OidIsValid(capture))
        return;
    ScanKeyData key;
    ScanKeyInit(&key, table ? Anum_pg_trigger_tgrelid : Anum_pg_trigger_tgfoid, BTEqualStrategyNumber, F_OIDEQ,
                ObjectIdGetDatum(table.value_or(capture)));
    Relation catalog = table_open(TriggerRelationId, mode);
    SysScanDesc scan = systable_beginscan(catalog, TriggerRelidNameIndexId, table.has_value(), nullptr, 1, &key);
    while (HeapTuple tuple = systable_getnext(scan)) {
        const auto *form = reinterpret_cast<Form_pg_trigger>(GETSTRUCT(tuple));
        bool is_null = false;
        if (form->tgfoid == capture && form->tgnargs == 1)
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

// All tenants may share an entity, so the search ends at the second schema.
struct EntitySearch {
    const char *entity;
    List *tables = NIL;

    static bool visit(Oid table, void *context)
    {
        auto &[entity, tables] = *static_cast<EntitySearch *>(context);
        if (tables != NIL && get_rel_namespace(linitial_oid(tables)) == get_rel_namespace(table))
            return true;
        ListCell *cell = nullptr;
        foreach (cell, rules_of(table))
            if (static_cast<StoredRule *>(lfirst(cell))->rule.entity.is(entity))
                tables = list_append_unique_oid(tables, table);
        return list_length(tables) < 2;
    }
};

} // namespace

List *rules_with_entity(const char *entity)
{
    EntitySearch search{entity};
    if (!search_index(entity, entity_scope, EntitySearch::visit, &search))
        for (const RuleText &rule : all_rule_texts())
            if (rule.may_contain(entity) && !EntitySearch::visit(rule.table, &search))
                break;
    return stored_rules(search.tables);
}

List *rules_of(Oid table)
{
    List *rules = NIL;
    for_each_trigger(table, AccessShareLock,
                     [&](Relation, HeapTuple, const FormData_pg_trigger &form, const char *argument) {
                         if (!TRIGGER_FOR_ROW(form.tgtype) || is_copy(form))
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
                         const bool has_path = stored->rule.search_path.given;
                         complete_search_path(&stored->rule, get_rel_namespace(form.tgrelid));
                         stored->rule.search_path.given = has_path;
                         rules = lappend(rules, stored);
                     });
    return rules;
}

List *stored_rules(List *tables)
{
    tables = list_copy(tables);
    list_sort(tables, list_oid_cmp);
    list_deduplicate_oid(tables);
    List *rules = NIL;
    ListCell *cell = nullptr;
    foreach (cell, tables) {
        CHECK_FOR_INTERRUPTS();
        rules = list_concat(rules, rules_of(lfirst_oid(cell)));
    }
    return rules;
}

List *stored_rules()
{
    List *tables = NIL;
    for (const RuleText &rule : all_rule_texts())
        tables = lappend_oid(tables, rule.table);
    return stored_rules(tables);
}

bool RuleText::may_contain(const char *name) const
{
    const auto is_plain = [](char c) { return c >= ' ' && c <= '~' && strchr(R"("'\/)", c) == nullptr; };
    return !std::ranges::all_of(std::string_view(name), is_plain) || strcasestr(text, name) != nullptr;
}

std::span<const RuleText> all_rule_texts()
{
    pg::Vector<RuleText> texts;
    for_each_trigger(std::nullopt, AccessShareLock,
                     [&](Relation, HeapTuple, const FormData_pg_trigger &form, const char *argument) {
                         if (TRIGGER_FOR_ROW(form.tgtype) && !OidIsValid(form.tgparentid))
                             texts.push_back({form.tgrelid, form.oid, argument});
                     });
    return {texts.begin(), texts.end()};
}

void store_rule(const StoredRule &stored)
{
    pg::require_current_catalog();
    const char *json = JsonbToCString(nullptr, &rule_to_jsonb(with_relative_path(stored.rule), true)->root, 0);
    Datum arguments = PointerGetDatum(cstring_to_text_with_len(json, static_cast<int>(strlen(json)) + 1));
    // This mode blocks trigger DDL but no writers, which may be waiting for the table that the caller alters.
    LockRelationOid(stored.rule.table, RowExclusiveLock);
    const auto update = [&](Relation catalog, HeapTuple tuple, const FormData_pg_trigger &form, const char *argument) {
        const bool related = form.tgrelid == stored.rule.table || is_copy(form);
        if (!related || strcmp(argument, stored.trigger.tgargs[0]) != 0)
            return;
        int column = Anum_pg_trigger_tgargs;
        bool is_null = false;
        HeapTuple edited =
            heap_modify_tuple_by_cols(tuple, RelationGetDescr(catalog), 1, &column, &arguments, &is_null);
        if (strcmp(NameStr(form.tgname), stored.trigger.tgname) == 0)
            reinterpret_cast<Form_pg_trigger>(GETSTRUCT(edited))->tgtype = stored.trigger.tgtype;
        CatalogTupleUpdate(catalog, &tuple->t_self, edited);
        CacheInvalidateRelcacheByRelid(form.tgrelid);
    };
    ListCell *cell = nullptr;
    foreach (cell, find_all_inheritors(stored.rule.table, RowExclusiveLock, nullptr))
        for_each_trigger(lfirst_oid(cell), RowExclusiveLock, update);
    CommandCounterIncrement();
    index_rules_of(stored.rule.table, OtherKeys::keep);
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
