#include "capture/migration/list_edit.hpp"

#include "capture/catalog/list_triggers.hpp"
#include "capture/catalog/rule_dependency.hpp"
#include "capture/migration/rule_edit.hpp"
#include "capture/catalog/rule_names.hpp"
#include "capture/lists/list_table.hpp"
#include "capture/migration/deferred_list_checks.hpp"
#include "pg/attempt.hpp"

extern "C" {
#include "access/table.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

using Kind = SchemaChange::Kind;

// A name that cannot be parsed names nothing, and must not block DDL.
RangeVar name_of(const ListRule &list)
{
    RangeVar name{.relname = pstrdup("")};
    (void)pg::attempt([&] { name = *name_of_list_table(list); });
    return name;
}

Oid table_of(const Rule &rule, const ListRule &list)
{
    Oid table = InvalidOid;
    (void)pg::attempt([&] { table = find_list_table(rule, list, NoLock); });
    return table;
}

// The name may now mean a table further down the search_path, which has no trigger for this rule.
bool has_lost_table(const Rule &rule, const ListRule &list, const SchemaChange &change)
{
    return change.kind == Kind::object_gone && change.name != nullptr &&
           strcmp(name_of(list).relname, change.name) == 0 &&
           !list_member_oid(tables_reporting_to(rule.table), table_of(rule, list));
}

void rename_in_condition(const Rule &rule, const ListRule &list, const SchemaChange &change)
{
    if (list.condition.count == 0 || change.new_name == nullptr)
        return;
    Rule condition = condition_rule(rule, list, change.object);
    Relation table = table_open(change.object, AccessShareLock);
    while (rename_at_error(&condition, pg::attempt([&] { (void)compile_condition(condition, table); }), change)) {
    }
    table_close(table, AccessShareLock);
}

void rename_column(const Rule &rule, ListRule *list, const SchemaChange &change)
{
    for (const Value *value : {&list->key, &list->value, &list->mask})
        for (const char *&name : std::span(value->names != nullptr ? value->names : value->items, value->count))
            if (strcmp(name, change.name) == 0)
                name = change.new_name;
    rename_in_condition(rule, *list, change);
}

// A list cannot do without its key, its only value or a column of its condition. The caller refuses that.
bool drop_column(const Rule &rule, ListRule *list, const char *column)
{
    if (list->value.count == 1 || !list->value.has(column) || list->key.has(column))
        return false;
    for (Value *value : {&list->value, &list->mask}) {
        const std::span names(value->names != nullptr ? value->names : value->items, value->count);
        if (const auto found = std::ranges::find(names, std::string_view(column)); found != names.end())
            remove_item(value, static_cast<int>(found - names.begin()));
    }
    ereport(NOTICE, errmsg("removed column \"%s\" from list \"%s\" of table \"%s\"", column, list->name,
                           get_rel_name(rule.table)));
    return true;
}

// A name without a schema stays one, if that still finds the table.
void follow_table(const Rule &rule, ListRule *list, const SchemaChange &change)
{
    const char *name = get_rel_name(change.object);
    const bool had_schema = name_of(*list).schemaname != nullptr;
    list->table = single_value(strpbrk(name, ".\"") == nullptr ? name : quote_identifier(name));
    if (had_schema || table_of(rule, *list) != change.object)
        list->table =
            single_value(quote_qualified_identifier(get_namespace_name(get_rel_namespace(change.object)), name));
    rename_in_condition(rule, *list, change);
}

void remove_list(Rule *rule, std::size_t place)
{
    const ListRule list = rule->lists[place];
    ereport(WARNING, errmsg("removed list \"%s\" from the rule of table \"%s\"", list.name, get_rel_name(rule->table)),
            errdetail("Its table \"%s\" was dropped.", list.table.text()),
            errhint("If another table replaces it, add the list again with outbox.alter_rule()."));
    std::ranges::copy(rule->lists.subspan(place + 1), &rule->lists[place]);
    rule->lists = rule->lists.first(rule->lists.size() - 1);
    rule->coalesce = single_value("true");
}

bool follow_in_list(Rule *rule, std::size_t place, const SchemaChange &change)
{
    ListRule *list = &rule->lists[place];
    if (change.kind == Kind::column_renamed && is_column_of(*rule, *list, change)) {
        rename_column(*rule, list, change);
        return true;
    }
    if (change.kind == Kind::column_dropped && is_column_of(*rule, *list, change))
        return get_attnum(change.object, change.name) == InvalidAttrNumber && drop_column(*rule, list, change.name);
    if (!has_lost_table(*rule, *list, change))
        return false;
    check_replacement_at_commit(*rule, *list);
    if (get_rel_name(change.object) == nullptr)
        remove_list(rule, place);
    else if (list_member_oid(tables_reporting_to(rule->table), change.object))
        follow_table(*rule, list, change);
    return true;
}

} // namespace

bool is_column_of(const Rule &rule, const ListRule &list, const SchemaChange &change)
{
    return change.is_of_column() && table_of(rule, list) == change.object;
}

bool follow_in_lists(Rule *rule, const SchemaChange &change)
{
    bool changed = false;
    for (std::size_t place = rule->lists.size(); place > 0; place--)
        changed |= follow_in_list(rule, place - 1, change);
    return changed;
}

const ListRule *find_affected_list(const Rule &rule, const SchemaChange &change)
{
    const auto found = std::ranges::find_if(rule.lists, [&](const ListRule &list) {
        if (!change.is_of_column())
            return sql_dependency(condition_rule(rule, list, InvalidOid), change) != Dependency::none;
        const char *name = change.new_name != nullptr ? change.new_name : change.name;
        return (change.object == rule.table && (rule.entity_id.has(change.name) || strcmp(list.name, name) == 0)) ||
               is_column_of(rule, list, change);
    });
    return found != rule.lists.end() ? &*found : nullptr;
}

const ListRule *find_list_of_table(const Rule &rule, Oid table)
{
    const auto found =
        std::ranges::find_if(rule.lists, [&](const ListRule &list) { return table_of(rule, list) == table; });
    return found != rule.lists.end() ? &*found : nullptr;
}

bool is_in_lists(const Rule &rule, const SchemaChange &change)
{
    return std::ranges::any_of(rule.lists, [&](const ListRule &list) {
        return is_column_of(rule, list, change) &&
               (list.key.has(change.name) || list.value.has(change.name) ||
                sql_may_name(condition_rule(rule, list, change.object), nullptr, change.name));
    });
}

bool rename_schema_in_lists(Rule *rule, const char *schema, const char *new_name)
{
    bool changed = false;
    for (ListRule &list : rule->lists)
        if (const RangeVar name = name_of(list); name.schemaname != nullptr && strcmp(name.schemaname, schema) == 0) {
            list.table = single_value(quote_qualified_identifier(new_name, name.relname));
            changed = true;
        }
    return changed;
}

} // namespace outbox::capture
