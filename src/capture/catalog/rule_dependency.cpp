#include "capture/catalog/rule_dependency.hpp"

#include "capture/catalog/rule_lookup.hpp"
#include "capture/catalog/rule_names.hpp"
#include "capture/json/canonical_settings.hpp"
#include "capture/rule/rule_sql.hpp"
#include "capture/rule/sql_tokens.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "catalog/pg_type.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
}

namespace outbox::capture {

namespace {

// True if matches(token, next token) is true anywhere in the rule's SQL.
template <typename F>
bool any_token(const Rule &rule, F &&matches)
{
    bool found = false;
    for_each_sql(rule, [&](int, const char *sql) {
        if (found)
            return;
        const auto tokens = tokens_of(sql);
        for (std::size_t i = 0; i < tokens.size() && !found; i++)
            found = matches(tokens[i], i + 1 < tokens.size() ? tokens[i + 1] : Token{});
    });
    return found;
}

bool mentions(const Rule &rule, const char *name)
{
    return name != nullptr && any_token(rule, [&](const Token &token, const Token &) { return token.is_name(name); });
}

bool mentions_object(const Rule &rule, const char *schema, const char *name)
{
    return name != nullptr && sql_may_name(rule, schema, name);
}

// By its name, a star or a whole row. count(*) and coalesce($1, $2) use no column.
bool may_use_column(const Rule &rule, const char *column)
{
    bool in_coalesce = false;
    return any_token(rule, [&](const Token &token, const Token &next) {
        if (next.text == "(")
            in_coalesce = token.is_name("coalesce");
        return token.is_name(column) || (token.text == "*" && next.text != ")") ||
               (token.is_row() && next.text != "." && !in_coalesce);
    });
}

bool has_enrichment(const Rule &rule, const char *name)
{
    return name != nullptr && rule.enrich.has_name(name);
}

bool has_column_of(Oid table, Oid composite)
{
    List *row_types = NIL;
    for (AttrNumber number = 1; SearchSysCacheExists2(ATTNUM, ObjectIdGetDatum(table), Int16GetDatum(number)); number++)
        if (const Oid type = get_atttype(table, number); OidIsValid(type))
            (void)settings_of_type(type, &row_types);
    return list_member_oid(row_types, composite);
}

// A value may also be part of an array literal. Only its start is compared if it needs escapes.
bool mentions_value(const Rule &rule, std::string_view value)
{
    const std::string_view start = value.substr(0, value.find_first_of("'\"\\"));
    return any_token(rule, [&](const Token &token, const Token &) {
        return token.name == nullptr && token.text.find(start) != std::string_view::npos;
    });
}

} // namespace

Dependency sql_dependency(const Rule &rule, const SchemaChange &change)
{
    const auto own_if = [](bool depends) { return depends ? Dependency::own : Dependency::none; };
    const auto other_if = [](bool depends) { return depends ? Dependency::other : Dependency::none; };
    if (!rule.has_sql())
        return Dependency::none;
    if (change.kind == SchemaChange::Kind::value_renamed)
        return own_if(mentions_value(rule, change.name));
    if (change.kind == SchemaChange::Kind::object_gone)
        return change.object == rule.table ? own_if(mentions(rule, change.name))
                                           : other_if(mentions_object(rule, change.schema, change.name));
    const auto is_named = [&] {
        return mentions(rule, change.name) || mentions(rule, change.new_name) || mentions(rule, "natural");
    };
    if (change.object == rule.table)
        return own_if(may_use_column(rule, change.name) || is_named() || has_enrichment(rule, change.name) ||
                      has_enrichment(rule, change.new_name));
    if (get_rel_relkind(change.object) == RELKIND_COMPOSITE_TYPE)
        return own_if(has_column_of(rule.table, change.object));
    return other_if(mentions_object(rule, change.schema, get_rel_name(change.object)) && is_named());
}

bool may_depend_on_any(const Rule &rule, List *changes)
{
    ListCell *cell = nullptr;
    foreach (cell, changes)
        if (sql_dependency(rule, *static_cast<SchemaChange *>(lfirst(cell))) != Dependency::none)
            return true;
    return false;
}

List *rules_near(List *changes)
{
    // Without changes, this may be the ROLLBACK of a failed transaction, which must read no catalog.
    if (changes == NIL || !OidIsValid(pg::function_oid("capture")))
        return NIL;
    RuleLookup lookup;
    ListCell *cell = nullptr;
    foreach (cell, changes) {
        const auto &change = *static_cast<SchemaChange *>(lfirst(cell));
        if (change.kind == SchemaChange::Kind::value_renamed) {
            lookup.add_with_dependents(TypeRelationId, change.object);
        } else if (get_rel_relkind(change.object) == RELKIND_COMPOSITE_TYPE) {
            lookup.add_with_dependents(RelationRelationId, change.object);
        } else {
            lookup.add_table(change.object);
            lookup.add_name(change.schema, change.is_of_column() ? get_rel_name(change.object) : change.name);
        }
    }
    return lookup.rules();
}

} // namespace outbox::capture
